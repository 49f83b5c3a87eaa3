"""Puts a client's hooks around a handler."""

import asyncio
import concurrent.futures
import contextvars
import functools
import sys
from collections.abc import Callable, Sequence

from . import _django
from ._handler import Route, awaited, finished
from ._hooks import JobHook, Next, through
from ._io import Threads, shared_loop
from ._message import Message
from ._operations import BaseClient
from ._process import PerProcess
from ._transport import Transport

# The workers limit how many handlers run.
_threads = PerProcess(lambda: Threads(sys.maxsize))


def with_hooks(route: Route, client: BaseClient, hooks: Sequence[JobHook]) -> Route:
    # A test's connection must stay open.
    has_django = _django.is_in_use() and not Transport.fake
    if not hooks and not has_django:
        return route
    check: Callable[[JobHook, Message, Next], object] = _checked_async if client._is_async else _checked
    hooks = [functools.partial(check, hook) for hook in hooks]
    in_thread = [_django.around_job] if has_django else []
    if not client._is_async or not (hooks or route.is_async):
        return _around_plain(route, [*in_thread, *hooks])
    plain = _around_plain(route, in_thread).call
    call = route.call if route.is_async else lambda message: _in_thread(plain, message)
    on_loop: Sequence[JobHook] = [_django.around_async_job, *hooks] if has_django else hooks
    return route._replace(call=lambda message: through(on_loop, message, lambda: awaited(call(message))), is_async=True)


def _checked(hook: JobHook, message: Message, next: Next) -> object:
    def noting() -> object:
        calls.append(True)
        return next()

    calls: list[bool] = []
    return _unless_forgotten(hook(message, noting), calls)


async def _checked_async(hook: JobHook, message: Message, next: Next) -> object:
    async def noting() -> object:
        calls.append(True)
        return await next()

    calls: list[bool] = []
    return _unless_forgotten(await awaited(hook(message, noting)), calls)


def _unless_forgotten(value: object, calls: list[bool]) -> object:
    """A hook that skips a job on purpose returns a result for it."""
    if value is None and not calls:
        raise TypeError("a hook of around_job has neither called and awaited next(), nor returned a result")
    return value


def noting_skip(route: Route, message: Message) -> Route:
    """The message counts as skipped until its handler is called."""

    def call(message: Message) -> object:
        vars(message.lease_lost)["is_skipped"] = False
        return route.call(message)

    vars(message.lease_lost)["is_skipped"] = True
    return route._replace(call=call)


def _around_plain(route: Route, hooks: Sequence[JobHook]) -> Route:
    return route._replace(call=lambda message: through(hooks, message, lambda: finished(route.call(message))))


async def _in_thread(function: Callable[[Message], object], message: Message) -> object:
    """A cancellation cannot end a thread, so this goes on waiting for it until the worker has given it up."""
    context = contextvars.copy_context()
    ended: concurrent.futures.Future[tuple[object, BaseException | None]] = concurrent.futures.Future()

    def call() -> None:
        try:
            ended.set_result((context.run(function, message), None))
        except BaseException as error:
            ended.set_result((None, error))

    def start() -> None:
        try:
            _threads.get().submit(call)
        except RuntimeError as error:
            ended.set_result((None, error))

    shared_loop().mailbox.post(start)
    waiting = asyncio.wrap_future(ended)
    while not waiting.done():
        try:
            await asyncio.wait([waiting])
        except asyncio.CancelledError:
            if message.stopping.is_set() and message.lease_lost.is_set():
                raise
    value, failure = waiting.result()
    if failure is not None:
        raise failure
    return value
