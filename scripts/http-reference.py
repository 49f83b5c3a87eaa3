#!/usr/bin/env python3
"""Checks that the tables of docs/reference/http say what broker/http/openapi.json says. With --write it writes them.

A page is prose, then the line MARK, then tables. A type that only one route uses is shown with that route. Any other type is shown on
the first page whose routes use it. Fields that several types share are described once.
"""

import json
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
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
    "topics": r"/(log|replay)$",
    "search": r"/search$|\{id\}/(run|trace)$|/dead/groups$",
    "jobs": r"/jobs|/workers$",
    "amqp": r"/amqp/",
    "schedules": r"/schedules",
    "queues": r"^(PUT|PATCH|DELETE) .*\{queue\}$|/(purge|reconcile|pause|resume)$",
    "queue-status": r"/queue$|\{queue\}(|/explain|/consumers|/history)$",
    "publish": r"^POST .*/(messages|held-keys)$",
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
# Types that other pages link to. They have a heading even if they are used only once.
LINKED = {"Delivery", "Grant", "HoldScope", "ScheduleDefinition"}
# Types that describe their fields for all other types with the same fields.
BASES = ["Error", "Message", "QueueSummary", "Grant", "Token", "Throttle", "Budget", "Rate", "Limit", "Outcome"]
BASES += ["Receive", "Settle", "Nack", "Published", "Jobs", "QueueTotals", "Line", "FailingWorker", "DeadMessage"]
FILLERS = "a all an and in is it of or the their this"
LIKE_PREVIOUS = "It responds like the previous route."
# Parameters that README.md describes for all routes.
COMMON = {("limit", "The most entries, 1 to 1000; 100 by default.")}


def operations() -> Iterator[tuple[str, str, Json]]:
    """Each operation with its page and its `METHOD path`."""
    for path, methods in API["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {path}"
            yield next(page for page, pattern in PAGES.items() if re.search(pattern, route)), route, operation


def references(value: object) -> list[str]:
    return re.findall(r'"#/components/schemas/(\w+)"', json.dumps(value))


USES = Counter(references(API))


def is_inline(name: str) -> bool:
    """Whether the type may be shown where it is used, without a heading of its own."""
    return USES[name] == 1 and name not in LINKED and name not in BASES


def is_short_choice(name: str) -> bool:
    """Whether the type is a few fixed values, which fit into the row of its only field."""
    values = TYPES[name].get("oneOf", [])
    return is_inline(name) and 0 < len(values) <= 5 and all("const" in value for value in values)


def claim_types(value: object, page: str) -> None:
    for name in references(value):
        if name not in HOMES:
            HOMES[name] = page
            claim_types(TYPES[name], page)


def link(name: str) -> str:
    return f"[{name}]({HOMES[name]}.md#{name.lower()})"


def type_of(schema: Json) -> str:
    if "$ref" in schema:
        name: str = schema["$ref"].rpartition("/")[2]
        return "string" if is_short_choice(name) else link(name)
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(map(type_of, choices))
    kinds = schema.get("type", "any")
    text = " or ".join([kinds] if isinstance(kinds, str) else kinds)
    if "items" in schema:
        return text.replace("array", f"list of {type_of(schema['items'])}")
    if isinstance(values := schema.get("additionalProperties"), dict):
        return text.replace("object", f"map of {type_of(values)}")
    return text


def one_line(text: str) -> str:
    return " ".join(text.split())


def unless_known(text: str, context: str) -> str:
    """The text, or nothing if it only repeats words of the context, as "All rates." does for the type `Rates`."""

    def words(sentence: str) -> set[str]:
        return {word.lower().removesuffix("s") for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+|\d+", sentence)}

    return text if words(text) - words(context) - words(FILLERS) else ""


def names(fields: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in fields)


def table(head: list[str], rows: list[list[str]]) -> list[str]:
    lines = ["| " + " | ".join(map(one_line, row)) + " |" for row in [head, *rows]]
    return [lines[0], "|" + "---|" * len(head), *lines[1:], ""] if rows else []


def meaning(field: Json, context: str) -> str:
    """A field's description, with its values if they have no table, and with its default unless the description has it."""
    text = unless_known(field.get("description", ""), context)
    for name in filter(is_short_choice, references(field)):
        text += "".join(f" `{value['const']}`: {value['description']}" for value in TYPES[name]["oneOf"])
    if field.get("default") not in (None, "", [], {}) and "by default" not in text:
        text += f" Default: `{json.dumps(field['default'])}`."
    return text


def field_rows(owner: str, fields: Json) -> list[list[str]]:
    """Fields with the same type and meaning share a row."""
    rows: dict[tuple[str, str], list[str]] = {}
    for name, field in fields.items():
        kind = type_of(field)
        rows.setdefault((kind.replace(" or null", "?"), meaning(field, f"{owner} {name} {kind}")), []).append(name)
    return [[names(alike), *row] for row, alike in rows.items()]


def show_fields(name: str, intro: str, fields: Json) -> list[str]:
    """The sentence `intro`, and the fields that no base describes."""

    def shared_with(base: str) -> list[str]:
        return [key for key, field in fields.items() if TYPES[base]["properties"].get(key) == field]

    bases = BASES[: BASES.index(name)] if name in BASES else BASES
    for base in sorted(bases, key=lambda base: -len(shared_with(base))):
        shared = shared_with(base)
        if len(shared) == len(TYPES[base]["properties"]):
            intro += f" It has the fields of {link(base)}."
        elif len(shared) > 1:
            intro += f" It has {names(shared)} as in {link(base)}."
        else:
            continue
        fields = {key: field for key, field in fields.items() if key not in shared}
    rows = field_rows(name, fields)
    if len(rows) == 1:
        [[field, kind, text]] = rows
        return [one_line(f"{intro} Field {field} ({kind}){': ' + text if text else '.'}"), ""]
    return [*([one_line(intro), ""] if intro else []), *table(["field", "type", "meaning"], rows)]


def show_type(name: str, intro: str) -> list[str]:
    schema = TYPES[name]
    lines = show_fields(name, intro, schema.get("properties", {}))
    values = [
        [f"`{value['const']}`" if "const" in value else f'`{{"{value["required"][0]}": …}}`', value["description"]]
        for value in schema.get("oneOf", [])
    ]
    lines += table(["value", "meaning"], values)
    for variant in schema.get("anyOf", []):
        lines += show_fields(name, variant["description"], variant["properties"])
    return lines


def show_body(title: str, message: Json, summary: str, shown: set[str]) -> list[str]:
    """A request or a response, without the descriptions that only repeat `summary`."""
    content = message.get("content", {})
    used = list(dict.fromkeys(re.findall(r"\[(\w+)\]", " ".join(type_of(media["schema"]) for media in content.values()))))
    note = unless_known(message.get("description", ""), " ".join([summary, *used]))
    if len(used) == 1 and is_inline(used[0]) and "*/*" not in content:
        shown.add(used[0])
        about = TYPES[used[0]]["description"]
        return show_type(used[0], f"{title}: {unless_known(note, about)} {unless_known(about, summary)}")
    kinds = (["any bytes"] if "*/*" in content else []) + [link(name) for name in used]
    return [one_line(f"{title}: {' or '.join(kinds) or f'`{next(iter(content))}`'}. {note}"), ""]


def show_request(route: str, operation: Json, shown: set[str]) -> list[str]:
    parameters = [given for given in operation["parameters"] if given["in"] != "path" and given["name"] != "If-Match"]
    common = [given for given in parameters if (given["name"], given["description"]) in COMMON]
    summary = operation["summary"]
    lines = [f"### `{route}`", "", summary + "".join(f" It takes `{given['name']}`." for given in common), ""]
    for place in ["query", "header"]:
        rows = [[f"`{given['name']}`", given["description"]] for given in parameters if given["in"] == place and given not in common]
        lines += [f"{place.title()} {rows[0][0]}: {rows[0][1]}", ""] if len(rows) == 1 else table([place, "meaning"], rows)
    if "requestBody" in operation:
        lines += show_body("Body", operation["requestBody"], summary, shown)
    return lines


def show_responses(operation: Json, shown: set[str]) -> list[str]:
    lines = []
    successes = {status: response for status, response in operation["responses"].items() if int(status) < 400}
    for status, response in successes.items():
        # With several responses, the description tells them apart.
        lines += show_body(f"Response {status}", response, operation["summary"] if len(successes) == 1 else "", shown)
    return lines


def generate() -> dict[str, list[str]]:
    for page in PAGES:
        claim_types([operation for on, _, operation in operations() if on == page], page)
    for name, page in list(HOMES.items()):
        claim_types(TYPES[name], page)
    codes = sorted([str(error["status"]), f"`{code}`", error["description"]] for code, error in API["x-codes"].items())
    pages = {page: ["## Routes", ""] for page in PAGES}
    pages["errors"] = ["## Codes", "", *table(["status", "code", "meaning"], codes)]
    shown = set(filter(is_short_choice, TYPES))
    for page in PAGES:
        previous: list[str] = []
        for route, operation in [(route, operation) for on, route, operation in operations() if on == page]:
            responses = show_responses(operation, shown)
            is_repeat = responses == previous and len("".join(responses)) > 2 * len(LIKE_PREVIOUS)
            pages[page] += show_request(route, operation, shown) + ([LIKE_PREVIOUS, ""] if is_repeat else responses)
            previous = responses
    for page, lines in pages.items():
        rest = [name for name in TYPES if HOMES.get(name) == page and name not in shown]
        lines += ["## Types", ""] if rest else []
        for name in rest:
            lines += [f"### {name}", "", *show_type(name, unless_known(TYPES[name]["description"], name))]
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
