#!/usr/bin/env python3
"""Checks the public Rust items of the published crates, and records them for a release.

Without an option it checks that interface/public.txt of the release tests lists them, and that each new type can grow.
"""
import argparse
import difflib
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
INTERFACE = ROOT / "tools/plimsoll/tests/released/interface"
CRATES = ["plimsoll", "plimsoll_broker_core", "plimsoll_broker", "plimsoll_client", "plimsoll_cluster", "plimsoll_amqp", "plimsoll_dashboard"]
# Released in modules without a page, so their shapes are fixed.
ONCE_HIDDEN = {f"plimsoll::{name}" for name in ("Found", "RecordHeader", "RecoveryReport", "headers::HeadersError")}
# Where the standard library and others show what they define elsewhere.
SHOWN = {
    "bytes::bytes::Bytes": "bytes::Bytes",
    "core::ops::range::Range": "std::ops::Range",
    "core::ops::range::RangeInclusive": "std::ops::RangeInclusive",
    "core::result::Result": "Result",
    "core::option::Option": "Option",
    "alloc::string::String": "String",
    "alloc::vec::Vec": "Vec",
    "alloc::boxed::Box": "Box",
    "std::collections::hash::map::HashMap": "std::collections::HashMap",
    "alloc::collections::btree::map::BTreeMap": "std::collections::BTreeMap",
    "alloc::collections::btree::set::BTreeSet": "std::collections::BTreeSet",
    "core::net::socket_addr::SocketAddr": "std::net::SocketAddr",
    "core::net::ip_addr::IpAddr": "std::net::IpAddr",
    "std::io::error::Error": "std::io::Error",
    "core::io::error::Error": "std::io::Error",
    "core::future::future::Future": "Future",
    "core::future::into_future::IntoFuture": "std::future::IntoFuture",
    "core::iter::traits::iterator::Iterator": "Iterator",
    "core::iter::traits::collect::IntoIterator": "IntoIterator",
    "core::iter::traits::collect::Extend": "Extend",
    "core::iter::traits::collect::FromIterator": "FromIterator",
    "core::str::traits::FromStr": "std::str::FromStr",
    "core::ops::function::Fn": "Fn",
    "core::ops::function::FnMut": "FnMut",
    "core::ops::function::FnOnce": "FnOnce",
    "core::ops::deref::Deref": "std::ops::Deref",
    "core::ops::deref::DerefMut": "std::ops::DerefMut",
    "core::ops::drop::Drop": "Drop",
    "core::ops::arith::Add": "std::ops::Add",
    "core::ops::arith::Sub": "std::ops::Sub",
    "core::ops::arith::AddAssign": "std::ops::AddAssign",
    "std::os::fd::owned::OwnedFd": "std::os::fd::OwnedFd",
    "std::os::fd::owned::AsFd": "std::os::fd::AsFd",
    "std::os::fd::raw::AsRawFd": "std::os::fd::AsRawFd",
    "std::io::error::Result": "std::io::Result",
    "core::num::error::ParseIntError": "std::num::ParseIntError",
    "core::ops::control_flow::ControlFlow": "std::ops::ControlFlow",
    "serde_json::value::Value": "serde_json::Value",
    "serde_json::map::Map": "serde_json::Map",
    "serde_json::error::Error": "serde_json::Error",
    "futures_core::stream::Stream": "futures_core::Stream",
    "core::iter::traits::double_ended::DoubleEndedIterator": "DoubleEndedIterator",
    "tokio::io::async_read::AsyncRead": "tokio::io::AsyncRead",
    "tokio::io::async_write::AsyncWrite": "tokio::io::AsyncWrite",
    "tokio::net::tcp::listener::TcpListener": "tokio::net::TcpListener",
    "tokio::sync::mpsc::bounded::Receiver": "tokio::sync::mpsc::Receiver",
    "core::panic::unwind_safe::UnwindSafe": "std::panic::UnwindSafe",
    "core::panic::unwind_safe::RefUnwindSafe": "std::panic::RefUnwindSafe",
    "core::task::poll::Poll": "std::task::Poll",
    "core::task::wake::Context": "std::task::Context",
    "tokio::net::tcp::stream::TcpStream": "tokio::net::TcpStream",
    "tokio::time::instant::Instant": "tokio::time::Instant",
}
# In the place of a type that has no public path.
HIDDEN = "HIDDEN!"
# Known without a path.
PRELUDE = {"AsRef", "Clone", "Copy", "Default", "Eq", "From", "Into", "Ord", "PartialEq", "PartialOrd", "Send", "Sync", "TryFrom", "Unpin"}
# What the compiler derives beside others, and what nobody names.
UNNAMED = {"StructuralPartialEq", "Freeze", "UnsafeUnpin", "TrivialClone", "Drop"}


def is_hidden(item: dict) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def fields_of(item: dict) -> tuple[str, list]:
    """The form of a struct or a variant, and its fields, with None for private ones."""
    shape = next(iter(item["inner"].values()))["kind"]
    if isinstance(shape, str):
        return "unit", []
    form, body = next(iter(shape.items()))
    return (form, body) if form == "tuple" else ("named", body["fields"] + [None] * body["has_stripped_fields"])


def is_exhaustive(item: dict) -> bool:
    """Whether a new field or variant would break its users."""
    return "non_exhaustive" not in item["attrs"] and ("enum" in item["inner"] or None not in fields_of(item)[1])


def shortest(paths: list[str]) -> str:
    return min(paths, key=lambda path: (path.count("::"), path))


class Crate:
    """One crate's items, with the paths under which its users find them, also in the crates that come after it."""

    shown_by_definition = {}
    definitions: dict[tuple[str, ...], tuple["Crate", str]] = {}
    hidden: set[str] = set()

    def __init__(self, name, doc):
        self.name, self.index, self.paths = name, doc["index"], doc["paths"]
        self.public = {}
        self.definitions.update({(of["kind"], *of["path"]): (self, item) for item, of in self.paths.items() if of["crate_id"] == 0})
        self.walk(str(doc["root"]), name, False)

    def walk(self, module: str, path: str, hidden: bool) -> None:
        inner = self.index[module]["inner"]
        items = inner["module"]["items"] if "module" in inner else inner["enum"]["variants"]
        for item in map(str, items):
            found = self.index.get(item)
            if found is None or found["visibility"] not in ("public", "default") or "impl" in found["inner"]:
                continue
            crate, name, hides = self, found["name"], hidden or is_hidden(found)
            if use := found["inner"].get("use"):
                item, name = str(use["id"]), use["name"]
                if known := self.paths.get(item):
                    crate, item = self.definitions.get((known["kind"], *known["path"]), (self, item))
                found = crate.index.get(item, found)
                hides = hides or is_hidden(found)
                if use["is_glob"]:
                    crate.walk(item, path, hides)
                    continue
            crate.public.setdefault(item, []).append(f"{path}::{name}")
            if hides:
                self.hidden.add(f"{path}::{name}")
            if "module" in found["inner"]:
                crate.walk(item, f"{path}::{name}", hides)

    def documented(self, items: list) -> list[dict]:
        return [self.index[item] for item in map(str, items) if item in self.index and not is_hidden(self.index[item])]

    def members(self, item: dict) -> list[str]:
        """The names of its fields, variants, functions and constants."""
        kind, body = next(iter(item["inner"].items()))
        if kind not in ("struct", "enum", "trait"):
            return []
        parts = [*(fields_of(item)[1] if kind == "struct" else body["variants" if kind == "enum" else "items"])]
        for block in self.documented(body.get("impls", [])):
            if block["inner"]["impl"]["trait"] is None:
                parts += block["inner"]["impl"]["items"]
        return sorted(part["name"] + "()" * ("function" in part["inner"]) for part in self.documented(parts))


class Writer:
    """Source for one crate."""

    def __init__(self, crate):
        self.crate, self.lines = crate, []
        self.this = self.elided = None

    # Types, as source.

    def path(self, item):
        known = self.crate.paths.get(str(item))
        if known is None:
            return HIDDEN
        definition = "::".join(known["path"])
        if definition in Crate.shown_by_definition:
            return Crate.shown_by_definition[definition]
        if known["path"][0] in CRATES:
            return HIDDEN
        if definition.split("::")[-1] in PRELUDE and definition.split("::")[0] == "core":
            return definition.split("::")[-1]
        shown = SHOWN.get(definition)
        return shown or re.sub(r"^serde_core::", "serde::", re.sub(r"^(core|alloc)::", "std::", definition))

    def lifetime(self, name):
        return self.elided if name in (None, "'_") and self.elided else name

    def arguments(self, args):
        if not args:
            return ""
        if "parenthesized" in args:
            body = args["parenthesized"]
            output = f" -> {self.type(body['output'])}" if body["output"] else ""
            return f"({', '.join(map(self.type, body['inputs']))}){output}"
        parts = []
        for arg in args["angle_bracketed"]["args"]:
            kind, value = next(iter(arg.items())) if isinstance(arg, dict) else (arg, None)
            if kind == "lifetime":
                parts.append(self.lifetime(value))
            elif kind == "type":
                parts.append(self.type(value))
            elif kind == "const":
                parts.append(value["expr"])
        for one in args["angle_bracketed"]["constraints"]:
            binding = one["binding"]
            if "equality" in binding:
                parts.append(f"{one['name']} = {self.type(binding['equality']['type'])}")
            else:
                parts.append(f"{one['name']}: {self.bounds(binding['constraint'])}")
        return f"<{', '.join(parts)}>" if parts else ""

    def trait(self, trait):
        return self.path(trait["id"]) + self.arguments(trait["args"])

    def higher(self, params):
        names = [param["name"] for param in params]
        return f"for<{', '.join(names)}> " if names else ""

    def bounds(self, bounds):
        parts = []
        for bound in bounds:
            if "trait_bound" in bound:
                body = bound["trait_bound"]
                maybe = "?" if body["modifier"] == "maybe" else ""
                parts.append(maybe + self.higher(body["generic_params"]) + self.trait(body["trait"]))
            elif "outlives" in bound:
                parts.append(self.lifetime(bound["outlives"]))
        return " + ".join(parts)

    def type(self, one):
        if one == "infer":
            return "_"
        kind, body = next(iter(one.items()))
        if kind == "resolved_path":
            return self.path(body["id"]) + self.arguments(body["args"])
        if kind == "generic":
            return self.this if body == "Self" and self.this else body
        if kind == "primitive":
            return "!" if body == "never" else body
        if kind == "tuple":
            return f"({', '.join(map(self.type, body))}{',' if len(body) == 1 else ''})"
        if kind == "slice":
            return f"[{self.type(body)}]"
        if kind == "array":
            return f"[{self.type(body['type'])}; {body['len']}]"
        if kind == "impl_trait":
            return f"impl {self.bounds(body)}"
        if kind == "dyn_trait":
            parts = [self.higher(t["generic_params"]) + self.trait(t["trait"]) for t in body["traits"]]
            parts += [self.lifetime(body["lifetime"])] if body["lifetime"] else []
            return f"(dyn {' + '.join(parts)})"
        if kind == "borrowed_ref":
            lifetime = self.lifetime(body["lifetime"])
            mutable = "mut " if body["is_mutable"] else ""
            inner = f"({self.type(body['type'])})" if "impl_trait" in body["type"] else self.type(body["type"])
            return f"&{lifetime + ' ' if lifetime else ''}{mutable}{inner}"
        if kind == "raw_pointer":
            return f"*{'mut' if body['is_mutable'] else 'const'} {self.type(body['type'])}"
        if kind == "function_pointer":
            sig = body["sig"]
            output = f" -> {self.type(sig['output'])}" if sig["output"] else ""
            return f"fn({', '.join(self.type(t) for _, t in sig['inputs'])}){output}"
        if kind == "qualified_path":
            trait = f" as {self.trait(body['trait'])}" if body["trait"] and body["trait"]["path"] else ""
            return f"<{self.type(body['self_type'])}{trait}>::{body['name']}"
        raise ValueError(kind)

    def constant(self, one):
        """The type of a constant, where what is borrowed lives for ever."""
        self.elided = "'static"
        kind = self.type(one)
        self.elided = None
        return kind

    def generics(self, *several, extra=()):
        """Parameters and conditions of several owners together."""
        params, where = list(extra), []
        for generics in several:
            for param in generics["params"]:
                kind, body = next(iter(param["kind"].items()))
                if kind == "lifetime":
                    outlives = f": {' + '.join(body['outlives'])}" if body["outlives"] else ""
                    params.append(param["name"] + outlives)
                elif kind == "const":
                    params.append(f"const {param['name']}: {self.type(body['type'])}")
                elif not body["is_synthetic"]:
                    bounds = self.bounds(body["bounds"])
                    params.append(param["name"] + (f": {bounds}" if bounds else ""))
            for predicate in generics["where_predicates"]:
                if "bound_predicate" in predicate:
                    body = predicate["bound_predicate"]
                    who = self.higher(body["generic_params"]) + self.type(body["type"])
                    where.append(f"{who}: {self.bounds(body['bounds'])}")
        params.sort(key=lambda param: not param.startswith("'"))
        return (f"<{', '.join(params)}>" if params else ""), (f" where {', '.join(where)}" if where else "")

    # Items, each as a function that uses it.

    def write(self, text):
        self.lines.append(text)

    def function(self, name, item, owners=(), extra=()):
        body = item["inner"]["function"]
        sig, header = body["sig"], body["header"]
        if header["is_unsafe"]:
            raise ValueError(f"{name} is unsafe")
        inputs = sig["inputs"]
        begins = bool(inputs) and inputs[0][0] == "self" and "borrowed_ref" in inputs[0][1]
        # What an answer borrows is borrowed from `self`.
        self.elided = None
        taken = [self.type(one) for _, one in inputs]
        if begins and inputs[0][1]["borrowed_ref"]["lifetime"] is None:
            taken[0] = taken[0].replace("&", "&'s ", 1)
            self.elided = "'s"
            extra = ("'s", *extra)
        output = self.type(sig["output"]) if sig["output"] else "()"
        self.elided = None
        if output.startswith("impl Future") and "Send" not in output:
            output += " + Send"
        if header["is_async"]:
            output = f"impl Future<Output = {output}> + Send"
            # A future that holds what is not `Send` is not either.
            taken = [f"{one} + Send" if one.startswith("impl ") else one for one in taken]
            taken = [one.replace("&(impl ", "&(impl Sync + ").replace("&mut (impl ", "&mut (impl Send + ") for one in taken]
        params, where = self.generics(*owners, body["generics"], extra=extra)
        arguments = ", ".join(f"a{place}: {one}" for place, one in enumerate(taken))
        call = ", ".join(f"a{place}" for place in range(len(taken)))
        self.write(f"{'const ' * header['is_const']}fn _{params}({arguments}) -> {output}{where} {{ {name}({call}) }}")

    def applied(self, path, generics):
        """A type with its own parameters."""
        names = [param["name"] for param in generics["params"]]
        return path + (f"<{', '.join(names)}>" if names else "")

    def pattern(self, path: str, item: dict, bound: dict[int, str]) -> str:
        """A pattern of a struct or a variant, which has `..` only if its users need that too."""
        form, fields = fields_of(item)
        if form != "named" and is_exhaustive(item):
            return path if form == "unit" else f"{path}({', '.join(bound.get(number, '_') for number in range(len(fields)))})"
        numbers = range(len(fields)) if is_exhaustive(item) else bound
        parts = [f"{self.crate.index[str(fields[number])]['name']}: {bound.get(number, '_')}" for number in numbers]
        return f"{path} {{ {', '.join(parts + ['..'] * (not is_exhaustive(item)))} }}"

    def fields(self, path: str, generics: dict, name: str, item: dict) -> None:
        """The fields with their types. The variable `all` keeps references from being coerced."""
        self.this = self.applied(path, generics)
        bound, types = {}, []
        for number, field in enumerate(fields_of(item)[1]):
            for found in self.crate.documented([field]):
                kind = self.type(found["inner"]["struct_field"])
                bound[number] = f"x{number}"
                types.append("&'s " + ("impl Sized" if HIDDEN in kind else kind))
        params, where = self.generics(generics, extra=("'s",))
        taken = f"let {self.pattern(name, item, bound)} = a else {{ loop {{}} }};"
        if bound:
            self.write(f"fn _{params}(a: &'s {self.this}) -> ({', '.join(types)},){where} {{ {taken} let all = ({', '.join(bound.values())},); all }}")
        elif "struct" in item["inner"] and is_exhaustive(item):
            self.write(f"fn _{params}(a: &'s {self.this}){where} {{ {taken} }}")

    def variants(self, path: str, generics: dict, item: dict) -> None:
        numbers = item["inner"]["enum"]["variants"]
        variants = [self.crate.index[str(one)] for one in numbers] if is_exhaustive(item) else self.crate.documented(numbers)
        params, where = self.generics(generics)
        patterns = [self.pattern(f"{path}::{one['name']}", one, {}) for one in variants] + ["_"] * (not is_exhaustive(item))
        self.write(f"fn _{params}(a: &{self.applied(path, generics)}){where} {{ match a {{ {' | '.join(patterns)} => {{}} }} }}")
        casts, value = [], -1
        for one in variants:
            self.fields(path, generics, f"{path}::{one['name']}", one)
            given = one["inner"]["variant"]["discriminant"]
            value = int(given["value"]) if given else value + 1
            casts.append(f"E::{one['name']} as i64 == {value}")
        if is_exhaustive(item) and all(fields_of(one)[0] == "unit" for one in variants):
            self.write(f"const _: () = {{ use {path} as E; assert!({' && '.join(casts)}) }};")

    def implementations(self, path, generics, impls):
        traits = set()
        plain = not any("lifetime" not in param["kind"] for param in generics["params"])
        for found in self.crate.documented(impls):
            body = found["inner"]["impl"]
            self.this = self.type(body["for"])
            if body["trait"] is None:
                for function in self.crate.documented(body["items"]):
                    if function["visibility"] != "public":
                        continue
                    if "function" in function["inner"]:
                        self.function(f"<{self.this}>::{function['name']}", function, (body["generics"],))
                    elif "assoc_const" in function["inner"]:
                        params, where = self.generics(body["generics"])
                        kind = self.constant(function["inner"]["assoc_const"]["type"])
                        self.write(f"fn _{params}() -> {kind}{where} {{ <{self.this}>::{function['name']} }}")
                continue
            name = body["trait"]["path"].split("::")[-1]
            own_generics = [p for p in body["generics"]["params"] if p["name"] not in {q["name"] for q in generics["params"]}]
            if body["blanket_impl"] or body["is_negative"] or name in UNNAMED:
                continue
            trait = re.sub(r"<&(?!')", "<&'static ", self.trait(body["trait"]))
            types = [self.crate.index[str(one)] for one in body["items"] if "assoc_type" in self.crate.index[str(one)]["inner"]]
            if types:
                bound = [f"{one['name']} = {self.type(one['inner']['assoc_type']['type'])}" for one in types]
                trait = trait[:-1] + ", " + ", ".join(bound) + ">" if trait.endswith(">") else f"{trait}<{', '.join(bound)}>"
            if HIDDEN in trait + self.this:
                continue
            if not plain or self.this.split("<")[0] != path or any("lifetime" not in param["kind"] for param in own_generics):
                params, where = self.generics(body["generics"])
                self.write(f"fn _{params}(a: {self.this}) -> impl {trait}{where} {{ a }}")
                continue
            lifetimes = [p["name"] for p in own_generics if re.search(re.escape(p["name"]) + r"\b", trait)]
            traits.add((f"for<{', '.join(lifetimes)}> " if lifetimes else "") + trait)
        if traits:
            params, where = self.generics(generics)
            self.write(f"fn _{params}(a: {self.applied(path, generics)}) -> impl {' + '.join(sorted(traits))}{where} {{ a }}")

    def item(self, item, paths):
        for crate in CRATES:
            if own := sorted({one for one in paths if one.startswith(f"{crate}::")}):
                self.write(f"const _: () = {{ {' '.join(f'use {one} as _{place};' for place, one in enumerate(own))} }};")
        found = self.crate.index.get(item)
        if found is None:
            return
        kind, body = next(iter(found["inner"].items()))
        path, self.this = shortest(paths), None
        if kind == "struct":
            self.fields(path, body["generics"], path, found)
        elif kind == "enum":
            self.variants(path, body["generics"], found)
        # Only an earlier release documented it, and the lines of that release hold the rest.
        if Crate.hidden.issuperset(paths):
            return
        if kind == "function":
            self.function(path, found)
        elif kind == "constant":
            self.write(f"fn _() -> {self.constant(body['type'])} {{ {path} }}")
        elif kind == "type_alias":
            params, where = self.generics(body["generics"])
            self.write(f"fn _{params}(a: {self.applied(path, body['generics'])}) -> {self.type(body['type'])}{where} {{ a }}")
        elif kind in ("struct", "enum"):
            self.implementations(path, body["generics"], body["impls"])
        elif kind == "trait":
            self.declared(path, body)
        elif kind not in ("module", "macro", "variant"):
            raise ValueError(f"{path} is a {kind}")

    def declared(self, path, body):
        """A trait: its functions are there, and who implements it needs no more of them."""
        needed = []
        for function in (self.crate.index[str(one)] for one in body["items"]):
            if "assoc_type" in function["inner"]:
                needed.append(f"type {function['name']} = ();")
                continue
            if "function" not in function["inner"]:
                raise ValueError(f"{path} has more than functions and types")
            self.this = "T"
            self.function(f"T::{function['name']}", function, extra=(f"T: {path}",))
            if not function["inner"]["function"]["has_body"]:
                self.this = None
                inner = function["inner"]["function"]
                inputs = ", ".join(f"{'self' if name == 'self' else '_'}: {self.type(one)}" for name, one in inner["sig"]["inputs"])
                output = self.type(inner["sig"]["output"]) if inner["sig"]["output"] else "()"
                params, where = self.generics(inner["generics"])
                never = "std::future::pending()" if output.startswith("impl Future") else "loop {}"
                needed.append(f"fn {function['name']}{params}({inputs}) -> {output}{where} {{ {never} }}")
        self.write(f"const _: () = {{ #[derive(Debug)] struct Own; impl {path} for Own {{ {' '.join(needed)} }} }};")
        if body["bounds"]:
            self.write(f"fn _(a: impl {path}) -> impl {self.bounds(body['bounds'])} {{ a }}")
        if body["is_dyn_compatible"]:
            types = ", ".join(one[len("type "):-1] for one in needed if one.startswith("type "))
            self.write(f"fn _(_: &dyn {path}<{types}>) {{}}")
        self.implementations(path, body["generics"], body["implementations"])


def document() -> pathlib.Path:
    """Rustdoc's JSON is not stable yet. Only rustdoc is told to give it, so that nothing else is built anew."""
    with tempfile.TemporaryDirectory() as scratch:
        rustdoc = pathlib.Path(scratch, "rustdoc")
        rustdoc.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n')
        rustdoc.chmod(0o755)
        env = {**os.environ, "RUSTDOC": str(rustdoc), "RUSTDOCFLAGS": "-Zunstable-options --output-format=json --document-hidden-items"}
        packages = [f"--package={name.replace('_', '-')}" for name in CRATES]
        subprocess.run(["cargo", "doc", "--locked", "--no-deps", "--lib", *packages], check=True, cwd=ROOT, env=env)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "doc"


def record(crates: list[Crate], released: set[str]) -> None:
    """Adds source that uses each item. A later version in which it compiles still has them, with types that fit."""
    def offered(paths: list[str]) -> list[str]:
        return [path for path in paths if path in released or path not in Crate.hidden]

    for crate in crates:
        for item in crate.public.keys() & crate.paths.keys() & crate.index.keys():
            Crate.shown_by_definition["::".join(crate.paths[item]["path"])] = shortest(offered(crate.public[item]) or crate.public[item])
    for crate in crates:
        writer = Writer(crate)
        for paths, item in sorted((sorted(offered(paths)), item) for item, paths in crate.public.items() if offered(paths)):
            writer.item(item, paths)
        file = INTERFACE / f"names/{crate.name.removesuffix('_core')}.rs"
        lines = file.read_text().splitlines() if file.exists() else ["// @generated by scripts/list-public-names.py"]
        known = {re.sub(r"fn _\d+", "fn _", line) for line in lines}
        new = [line for line in dict.fromkeys(writer.lines) if line not in known]
        first = max(map(int, re.findall(r"fn _(\d+)", "".join(lines))), default=0) + 1
        for number, line in enumerate(new, first):
            if HIDDEN in line:
                print(f"not held, because a type has no public path: {line}")
            else:
                lines.append(line.replace("fn _", f"fn _{number}", 1))
        file.write_text("\n".join(lines) + "\n")


def survey(crates: list[Crate], released: set[str]) -> tuple[list[str], list[str]]:
    """A line for each documented item, and the new types that cannot grow."""
    lines, closed = [], []
    for crate in crates:
        for item, paths in crate.public.items():
            if shown := sorted(set(paths) - Crate.hidden):
                found = crate.index.get(item, {"inner": {"use": None}})
                lines.append(f"{' = '.join(shown)}: {' '.join([*found['inner'], *crate.members(found)])}\n")
                if found["inner"].keys() & {"struct", "enum"} and released.isdisjoint(paths) and is_exhaustive(found):
                    closed.append(shown[0])
    return sorted(lines), sorted(closed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--write", action="store_true", help="write public.txt")
    parser.add_argument("--release", action="store_true", help="also add today's items to the source that the release tests compile")
    parser.add_argument("--docs", type=pathlib.Path, help="a directory that has rustdoc's JSON already")
    options = parser.parse_args()
    docs = options.docs or document()
    crates = [Crate(name, json.loads((docs / f"{name}.json").read_text())) for name in CRATES]
    released = {path for file in INTERFACE.glob("names/*.rs") for path in re.findall(r"use (\S+) as _", file.read_text())}
    lines, closed = survey(crates, released)
    listed = INTERFACE / "public.txt"
    if options.write or options.release:
        listed.write_text("".join(lines))
    if options.release:
        record(crates, released)
        return
    faults = [f"{path} is new, and needs #[non_exhaustive] or #[doc(hidden)]" for path in closed if path not in ONCE_HIDDEN]
    if changes := "".join(difflib.unified_diff(listed.read_text().splitlines(keepends=True), lines, "public.txt", "today", n=0)):
        faults.append(f"{changes}if these changes are meant, run this with --write")
    if faults:
        sys.exit("\n".join(faults))
    print(f"all {len(lines)} public items are listed, and the new types can grow")


main()
