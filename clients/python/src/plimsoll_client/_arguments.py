"""Carries a job's arguments as plain JSON, and gives them the types of its annotations again. A payload never names a type."""

import base64
import dataclasses
import inspect
import json
import sys
import types
import typing
from collections import abc
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from pathlib import Path, PurePath
from typing import Any, get_args, get_origin
from uuid import UUID

from ._values import to_json

Reader = Callable[[Any], Any]

# A module may import these only for its type checker.
USUAL_NAMES = {**vars(typing), **{kind.__name__: kind for kind in (date, datetime, time, timedelta, Decimal, Path, UUID)}}
# Python 3.10 does not read the Z that JavaScript writes.
SCALARS: dict[type, Reader] = {
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    date: lambda text: date.fromisoformat(text) if len(text) <= 10 else SCALARS[datetime](text),
    time: lambda text: time.fromisoformat(text.replace("Z", "+00:00")),
    timedelta: lambda seconds: timedelta(seconds=seconds),
    Decimal: lambda value: Decimal(str(value)),
    UUID: UUID,
    bytes: lambda text: base64.b64decode(text, validate=True),
}
LISTS = (list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable)
COLLECTIONS: dict[object, type] = {**dict.fromkeys(LISTS, list), set: set, abc.Set: set, frozenset: frozenset, tuple: tuple}
MAPPINGS = (dict, abc.Mapping, abc.MutableMapping)


class Fields:
    """The annotated parameters of a function, or the fields of a class."""

    def __init__(self, owner: Any) -> None:
        self._owner = owner

    @cached_property
    def _readers(self) -> dict[str, Reader | None]:
        """Made at the first use, when later classes of the module exist. The name "**" stands for all others."""
        owner = self._owner
        if isinstance(owner, type):
            hints = {name: (hint, base) for base in reversed(owner.__mro__) for name, hint in inspect.get_annotations(base).items()}
        else:
            parameters = inspect.signature(owner).parameters.values()
            hints = {"**" if one.kind == one.VAR_KEYWORD else one.name: (one.annotation, owner) for one in parameters}
        readers = {name: _reader(_resolved(*pair)) for name, pair in hints.items()}
        return readers if any(readers.values()) else {}

    def write(self, values: dict[str, Any]) -> dict[str, Any]:
        """Raises TypeError for what the worker could not read."""
        if not self._readers:
            return values
        written = {name: _plain(value) if self._reader_of(name) else value for name, value in values.items()}
        self.read(written)
        return written

    def read(self, values: dict[str, Any]) -> dict[str, Any]:
        if not self._readers:
            return values
        typed = {}
        for name, value in values.items():
            try:
                typed[name] = _read(self._reader_of(name), value)
            except Exception as error:
                raise TypeError(f"{name!r} does not fit its declared type") from error
        return typed

    def _reader_of(self, name: str) -> Reader | None:
        return self._readers.get(name, self._readers.get("**"))


def _resolved(hint: object, owner: Any) -> object:
    """One at a time, so that an unknown name costs only its own parameter."""
    with suppress(Exception):
        owner = inspect.unwrap(getattr(owner, "func", owner))
        names = getattr(owner, "__globals__", None) or vars(sys.modules[owner.__module__])
        return typing.get_type_hints(types.SimpleNamespace(__annotations__={"it": hint}), {**USUAL_NAMES, **names}, {})["it"]
    return Any


def _read(reader: Reader | None, value: object) -> Any:
    return reader(value) if reader and value is not None else value


def _listed(value: object) -> list[Any]:
    if not isinstance(value, list):
        raise TypeError(f"expected a list, not {type(value).__name__}")
    return value


def _reader(hint: Any, aliases: tuple[object, ...] = ()) -> Reader | None:
    """None if JSON's own value is the right one, or the type is unknown."""
    kind, inner = get_origin(hint) or hint, get_args(hint)
    # A NewType, or an alias, which may contain itself.
    if meant := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):
        return None if hint in aliases else _reader(meant, (*aliases, hint))
    readers = [_reader(one, aliases) for one in inner]
    if kind in (typing.Union, types.UnionType):
        return (lambda value: _read_union(inner, readers, value)) if any(readers) else None
    if not isinstance(kind, type):
        return None
    if kind is tuple and inner and inner[-1] is not ...:
        return lambda items: tuple(_read(*pair) for pair in zip(readers, _listed(items), strict=True))
    first, second = (*readers, None, None)[:2]
    if make := COLLECTIONS.get(kind):
        return (lambda items: make(_read(first, item) for item in _listed(items))) if first or make is not list else None
    if kind in MAPPINGS and inner:
        key_kind = getattr(inner[0], "__supertype__", inner[0])
        is_number = isinstance(key_kind, type) and issubclass(key_kind, int | float)
        if first or second or is_number:
            return lambda items: {_read(first, json.loads(key) if is_number else key): _read(second, item) for key, item in items.items()}
    return SCALARS.get(kind) or _class_reader(kind)


def _class_reader(kind: Any) -> Reader | None:
    fields = Fields(kind)
    if issubclass(kind, Enum | PurePath):
        return typing.cast(Reader, kind)
    if hasattr(kind, "model_validate_json"):
        return lambda value: kind.model_validate_json(to_json(value))
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return lambda items: kind(**fields.read(dict(zip(kind._fields[: len(items)], _listed(items), strict=True))))
    if hasattr(kind, "__dataclass_fields__"):
        return lambda values: kind(**fields.read(values))
    return fields.read if hasattr(kind, "__required_keys__") else None


def _read_union(hints: tuple[Any, ...], readers: list[Reader | None], value: object) -> object:
    """A member that JSON has comes first, so that text stays text. Then the first that gives the same JSON again, or that fits."""
    for hint, reader in zip(hints, readers, strict=True):
        kind = get_origin(hint) or hint
        kinds = (Any, object, type(value), *{list: LISTS, dict: MAPPINGS, int: (float,)}.get(type(value), ()))
        if not reader and (kind in kinds or (kind is typing.Literal and value in get_args(hint))):
            return value
    fitting = []
    for reader in filter(None, readers):
        with suppress(Exception):
            fitting.append(reader(value))
    if not fitting:
        raise TypeError("it is none of the union's types")
    return next((one for one in fitting if _plain(one) == value), fitting[0])


def _plain(value: Any) -> Any:
    if isinstance(value, Enum):
        return _plain(value.value)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, Decimal | UUID | PurePath):
        return str(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, list | tuple):
        return [_plain(item) for item in value]
    if isinstance(value, abc.Set):
        # A repeat must have the same payload in any process.
        return sorted(map(_plain, value), key=to_json)
    if isinstance(value, Mapping):
        return {name if isinstance(name := _plain(key), str) else to_json(name): _plain(item) for key, item in value.items()}
    if hasattr(value, "model_dump_json"):
        written = json.loads(value.model_dump_json(by_alias=True, round_trip=True))
        # Pydantic masks secrets, and leaves out excluded fields.
        if dict(value.model_validate_json(to_json(written))) != dict(value):
            raise TypeError(f"this {type(value).__name__} would change on its way through JSON")
        return written
    if dataclasses.is_dataclass(value):
        return {field.name: _plain(getattr(value, field.name)) for field in dataclasses.fields(value) if field.init}
    return value
