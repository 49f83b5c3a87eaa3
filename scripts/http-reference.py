#!/usr/bin/env python3
"""Checks that the tables of docs/reference/http say what broker/http/openapi.json says. With --write it writes them.

A page is prose, then the line MARK, then tables. A type is shown on the first page whose routes use it.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

ROOT = Path(__file__).resolve().parents[1]
API: Json = json.loads((ROOT / "broker/http/openapi.json").read_text())
TYPES: dict[str, Json] = API["components"]["schemas"]
MARK = "<!-- generated -->\n"
# A route goes to the first page whose pattern is found in its `METHOD path`.
PAGES = {
    "webhooks": r"/webhook/",
    "search": r"/search$|\{id\}/(run|trace)$|/dead/groups$",
    "jobs": r"/jobs|/workers$",
    "amqp": r"/amqp/",
    "schedules": r"/schedules",
    "queues": r"^(PUT|PATCH|DELETE) .*\{queue\}$|/(purge|reconcile|pause|resume)$",
    "queue-status": r"/queue$|\{queue\}(|/explain|/consumers|/history)$",
    "publish": r"^POST .*/messages$",
    "binary": r"/connection$",
    "consume": r"/(receive|stream|stream/end|ack|nack|reject|extend)$",
    "dead-letters": r"/dead|/redrive$",
    "messages": r"/messages|/finished$",
    "throttles": r"/throttle",
    "cluster": r"/cluster",
    "access": r"/tokens|/session$|/rates$|/budget$|/tenants$",
    "backup": r"/backup$|/restore",
    "node": r"",
}
# Types that belong on another page than the first that uses them.
HOMES = {"Error": "errors", "Throttle": "throttles", "ActiveThrottle": "throttles", "KnownCounts": "queue-status"}
HOMES |= {"QueueThrottle": "throttles", "HeaderFilter": "throttles", "Webhook": "webhooks", "WebhookSender": "webhooks"}
# Types that include all fields of another type, which are then not repeated.
BASES = ["Error", "Message", "QueueSummary", "Token", "Throttle", "Grant", "Budget"]


def operations() -> Iterator[tuple[str, str, Json]]:
    """Each operation with its page and its `METHOD path`."""
    for path, methods in API["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {path}"
            yield next(page for page, pattern in PAGES.items() if re.search(pattern, route)), route, operation


def claim_types(value: object, page: str) -> None:
    for name in re.findall(r'"#/components/schemas/(\w+)"', json.dumps(value)):
        if name not in HOMES:
            HOMES[name] = page
            claim_types(TYPES[name], page)


def link(name: str) -> str:
    return f"[{name}]({HOMES[name]}.md#{name.lower()})"


def type_of(schema: Json) -> str:
    if "$ref" in schema:
        return link(schema["$ref"].rpartition("/")[2])
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(map(type_of, choices))
    kinds = schema.get("type", "any")
    text = " or ".join([kinds] if isinstance(kinds, str) else kinds)
    if "items" in schema:
        return text.replace("array", f"list of {type_of(schema['items'])}")
    if isinstance(values := schema.get("additionalProperties"), dict):
        return text.replace("object", f"map of {type_of(values)}")
    return text


def table(head: list[str], rows: list[list[str]]) -> list[str]:
    lines = ["| " + " | ".join(" ".join(cell.split()) for cell in row) + " |" for row in [head, *rows]]
    return [lines[0], "|" + "---|" * len(head), *lines[1:], ""] if rows else []


def body(message: Json) -> str:
    """The types of a request or response. For one without a named type, its media type."""
    found = [(type_of(content["schema"]), media) for media, content in message.get("content", {}).items()]
    named = ["any bytes" if media == "*/*" else text for text, media in found if "[" in text or media == "*/*"]
    return " or ".join(dict.fromkeys(" or ".join(named).split(" or "))) if named else f"`{found[0][1]}`"


def show_route(route: str, operation: Json) -> list[str]:
    rows = [
        [f"{of['in']} `{of['name']}`", of["description"]]
        for of in operation["parameters"]
        if of["in"] != "path" and of["name"] != "If-Match"
    ]
    if "requestBody" in operation:
        rows.append(["body", body(operation["requestBody"])])
    for status, response in operation["responses"].items():
        if int(status) < 400:
            rows.append([f"response {status}", f"{body(response)}: {response['description']}"])
    return [f"### `{route}`", "", operation["summary"], "", *table(["part", "meaning"], rows)]


def show_fields(fields: Json) -> list[str]:
    rows = []
    for name, field in fields.items():
        default = "" if field.get("default") is None else f" Default: `{json.dumps(field['default'])}`."
        rows.append([f"`{name}`", type_of(field), field.get("description", "") + default])
    return table(["field", "type", "meaning"], rows)


def show_type(name: str, schema: Json) -> list[str]:
    lines = [f"### {name}", "", " ".join(schema["description"].split()), ""]
    values = [
        [f"`{of['const']}`" if "const" in of else f'`{{"{of["required"][0]}": …}}`', of["description"]]
        for of in schema.get("oneOf", [])
    ]
    lines += table(["value", "meaning"], values)
    for variant in [schema, *schema.get("anyOf", [])]:
        fields = variant.get("properties", {})
        if variant is not schema:
            lines += [variant["description"], ""]
        for base in BASES:
            shared = TYPES[base]["properties"]
            if base != name and shared.items() <= fields.items():
                lines += [f"It has the fields of {link(base)}.", ""]
                fields = {key: field for key, field in fields.items() if key not in shared}
        lines += show_fields(fields)
    return lines


def generate() -> dict[str, list[str]]:
    for page in PAGES:
        claim_types([operation for on, _, operation in operations() if on == page], page)
    for name, page in list(HOMES.items()):
        claim_types(TYPES[name], page)
    index = [[f"`{route}`", f"[{page}]({page}.md)"] for page in PAGES for on, route, _ in operations() if on == page]
    codes = sorted([str(of["status"]), f"`{code}`", of["description"]] for code, of in API["x-codes"].items())
    pages = {page: ["## Routes", ""] for page in PAGES}
    pages["README"] = ["## Routes", "", *table(["route", "page"], index)]
    pages["errors"] = ["## Codes", "", *table(["status", "code", "meaning"], codes)]
    for page, route, operation in operations():
        pages[page] += show_route(route, operation)
    for page in [*PAGES, "errors"]:
        pages[page] += ["## Types", ""]
        for name, schema in TYPES.items():
            if HOMES.get(name) == page:
                pages[page] += show_type(name, schema)
    return pages


def main() -> int:
    stale = []
    for page, lines in generate().items():
        path = ROOT / f"docs/reference/http/{page}.md"
        old = path.read_text()
        new = old[: old.index(MARK)] + MARK + "\n" + "\n".join(lines).replace(f"]({page}.md#", "](#")
        if sys.argv[1:] == ["--write"]:
            path.write_text(new)
        elif new != old:
            stale.append(path.name)
    print(f"not as in openapi.json, run this with --write: {stale}" if stale else "the HTTP reference is up to date")
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
