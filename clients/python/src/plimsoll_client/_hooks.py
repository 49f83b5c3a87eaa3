"""Runs the functions that a program has put around each publish and each job."""

import functools
import inspect
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar, cast

from ._message import Message
from ._options import Line
from ._values import encode_request

T = TypeVar("T")


@dataclass
class Outgoing:
    """What one call publishes, as a hook sees it."""

    queue: str
    headers: dict[str, str]
    """Those that all messages of the call share. Changes count until the hook calls `next`."""
    count: int = 1


Next = Callable[[], Any]
EnqueueHook = Callable[[Outgoing, Next], object]
JobHook = Callable[[Message, Next], object]
WorkerHook = Callable[[], object]
FailureHook = Callable[[Message, str], object]


def check_hooks(hooks: Sequence[object], is_async: bool) -> None:
    """A plain function would end before the coroutine that it is meant to surround."""
    for hook in hooks:
        if not callable(hook) or (inspect.iscoroutinefunction(hook) or inspect.iscoroutinefunction(type(hook).__call__)) != is_async:
            raise TypeError("a hook must be a plain function for Client, and an async function for AsyncClient")


def through(hooks: Sequence[Callable[[T, Next], object]], message: T, last: Next) -> Any:
    """The first hook is the outermost."""
    for hook in reversed(hooks):
        last = functools.partial(hook, message, last)
    return last()


def publish_through(hooks: Sequence[EnqueueHook], queue: str, lines: Sequence[Line], publish: Callable[[Sequence[Line]], T]) -> T:
    """The caller gets what `publish` returns, whatever the hooks return."""
    if not hooks or not lines:
        return publish(lines)
    check_hooks(hooks, is_async=False)
    sending = Sending(queue, lines)
    through(hooks, sending.message, lambda: sending.note(publish(sending.changed())))
    return cast(T, sending.result())


async def publish_through_async(
    hooks: Sequence[EnqueueHook], queue: str, lines: Sequence[Line], publish: Callable[[Sequence[Line]], Awaitable[T]]
) -> T:
    async def last(changed: Sequence[Line]) -> T:
        return sending.note(await publish(changed))

    if not hooks or not lines:
        return await publish(lines)
    check_hooks(hooks, is_async=True)
    sending = Sending(queue, lines)
    await through(hooks, sending.message, lambda: last(sending.changed()))
    return cast(T, sending.result())


class Sending:
    """One publishing call on its way through the hooks."""

    def __init__(self, queue: str, lines: Sequence[Line]) -> None:
        self._lines = lines
        self._fields = [json.loads(line.data) for line in lines]
        first, *others = (fields.setdefault("headers", {}) for fields in self._fields)
        self._shared = {name: value for name, value in first.items() if all(other.get(name) == value for other in others)}
        self.message = Outgoing(queue, dict(self._shared), len(lines))
        self._results: list[object] = []

    def changed(self) -> list[Line]:
        lines = []
        for line, fields in zip(self._lines, self._fields, strict=True):
            own = {name: value for name, value in fields["headers"].items() if name not in self._shared}
            lines.append(line._replace(data=encode_request({**fields, "headers": {**self.message.headers, **own}})))
        return lines

    def note(self, result: T) -> T:
        self._results.append(result)
        return result

    def result(self) -> object:
        if not self._results:
            raise RuntimeError("a hook of around_enqueue has not called next(), or has hidden its error")
        return self._results[-1]
