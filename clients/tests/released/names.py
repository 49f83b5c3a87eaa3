"""Lists what programs can rely on in the installed Python client: names, arguments, their positions and defaults, and the keys of options.

Without an argument it prints the list, which a release writes to python.txt. With that file it fails if anything in it is gone.
"""

import inspect
import re
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules
from typing import Literal, get_args, get_origin, get_type_hints, is_typeddict

import plimsoll_client

# Only the client calls their constructors.
MADE_BY_THE_CLIENT = re.compile("(Async)?(Queue|JobQueue|Job|Enqueued|Worker)")
SPECIAL = {"__init__", "__call__", "__enter__", "__exit__", "__aenter__", "__aexit__"}


def of_function(function):
    yield "async" if inspect.iscoroutinefunction(function) else "def"
    required = 0
    for position, one in enumerate(list(inspect.signature(function).parameters.values())[1 if "." in function.__qualname__ else 0 :]):
        if options := re.fullmatch(r"Unpack\[(\w+)]", str(one.annotation)):
            yield from function.__globals__[options[1]].__annotations__
        elif one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            yield "*" if one.kind == one.VAR_POSITIONAL else "**"
        else:
            name = "_" if one.kind == one.POSITIONAL_ONLY else one.name
            yield name if one.kind == one.KEYWORD_ONLY else f"{position}:{name}"
            if one.default is one.empty:
                required += 1
            elif isinstance(one.default, int | float | str):
                yield f"{name}={one.default!r}"
    yield f"required:{required}"


def of_type(hint, path=""):
    if is_typeddict(hint):
        for key, inner in get_type_hints(hint).items():
            yield path + key + "?" * (key in hint.__optional_keys__)
            yield from of_type(inner, f"{path}{key}.")
    else:
        for inner in get_args(hint):
            yield from [f"{path}{inner!r}"] if get_origin(hint) is Literal else of_type(inner, path)


def of_class(cls):
    for base in cls.__mro__:
        if base is not cls and issubclass(base, Exception):
            yield f"is:{base.__name__}"
        if base.__module__.startswith("plimsoll_client"):
            yield from (name for name in (*vars(base), *inspect.get_annotations(base)) if name[0] != "_")
            yield from re.findall(r"self\.([a-z]\w*)", inspect.getsource(base))


def listed():
    public = [import_module(f"plimsoll_client.{one.name}") for one in iter_modules(plimsoll_client.__path__) if one.name[0] != "_"]
    for module in (plimsoll_client, *public):
        for name in module.__all__:
            thing, path = getattr(module, name), f"{module.__name__}.{name}".partition(".")[2]
            yield path, (of_type if is_typeddict(thing) else of_class if inspect.isclass(thing) else of_function)(thing)
            for member, function in inspect.getmembers(thing, inspect.isfunction):
                if (member[0] != "_" or member in SPECIAL) and not (member == "__init__" and MADE_BY_THE_CLIENT.fullmatch(name)):
                    yield f"{path}.{member}", of_function(function)


today = {path: dict.fromkeys(facts) for path, facts in listed()}
if len(sys.argv) == 1:
    for path, facts in today.items():
        print(path, *facts)
else:
    released = map(str.split, Path(sys.argv[1]).read_text().splitlines())
    gone = [f"FAIL: {path} has lost {fact}" for path, *facts in released for fact in facts if fact not in today.get(path, ())]
    sys.exit("\n".join(gone) or None)
