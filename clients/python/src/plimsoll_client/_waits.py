"""All that a request can wait for. The same coroutines run on an I/O thread, or through `block` on the caller's own.

gevent may patch the standard library at any time, so its blocking functions are looked up at each use.
"""

import _thread
import asyncio
import select
import socket
import sys
import threading
import time
import types
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any, TypeVar, cast

from ._io import io_loop, is_io_thread, resolve, write_warning
from ._process import PerProcess, now_ms

T = TypeVar("T")


class Caller:
    """A thread or greenlet that is inside a blocking call."""

    def __init__(self, is_alone: bool) -> None:
        self.is_alone = is_alone
        """It must not wait for other calls, because it has interrupted one of them, or because their threads have been stopped."""
        self.due_ms = now_ms()
        """When its latest wait ends."""
        self.places = 0
        self.warnings: list[str] = []

    def log(self) -> None:
        """Only while no other call waits for this one: a logging handler may be blocked, or be publishing."""
        while self.warnings and not self.places:
            text, ident, logging = self.warnings.pop(0), threading.get_ident(), _logging.get()
            # A handler that publishes would get the warnings of its own publish, without end.
            if ident not in logging:
                try:
                    logging.add(ident)
                    write_warning(text)
                finally:
                    logging.discard(ident)


# By thread: its outermost call, and the one that runs now.
_callers: PerProcess[dict[int, Caller]] = PerProcess(dict)
_running: PerProcess[dict[int, Caller | None]] = PerProcess(dict)
_logging: PerProcess[set[int]] = PerProcess(set)


def caller() -> Caller | None:
    """None in the tasks of an I/O thread."""
    return _running.get().get(threading.get_ident())


def block(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs the coroutine here, without an event loop. It yields its waits, so it cannot catch an exception that interrupts one."""
    ident, callers, running = threading.get_ident(), _callers.get(), _running.get()
    own, outer = Caller(ident in callers or is_io_thread() or sys.is_finalizing()), running.get(ident)
    try:
        callers.setdefault(ident, own)
        result = None
        while True:
            # Greenlets have the same id if only sockets are patched.
            running[ident] = own
            try:
                wait, ms = coroutine.send(result)
            except StopIteration as end:
                return cast(T, end.value)
            own.due_ms = now_ms() + ms
            own.log()
            result = wait(max(own.due_ms - now_ms(), 0) / 1_000)
    finally:
        try:
            coroutine.close()
        finally:
            running[ident] = outer
            if callers.get(ident, own) is own:
                callers.pop(ident, None)
                del running[ident]
        own.log()


@types.coroutine
def _blocking(wait: Callable[[float], object], ms: float) -> Generator[Any, object, bool]:
    return bool((yield wait, ms))


async def _within(future: "asyncio.Future[bool]", ms: float) -> bool:
    timer = io_loop().call_later(ms / 1_000, resolve, future, False)
    try:
        return await future
    finally:
        timer.cancel()


def warn(text: str) -> None:
    if own := caller():
        own.warnings.append(text)
    else:
        io_loop().warn(text)


async def flush_warnings() -> None:
    if (own := caller()) and own.warnings:
        await sleep(0)


async def sleep(ms: float) -> None:
    await (_blocking(time.sleep, ms) if caller() else asyncio.sleep(ms / 1_000))


async def ready(plain: socket.socket, ms: float, or_writable: bool) -> bool:
    """Whether the socket became readable in time."""
    if (descriptor := plain.fileno()) < 0:
        raise ConnectionError("the connection was closed")
    if caller():
        return await _blocking(lambda seconds: poll_one(descriptor, seconds, or_writable), ms)
    loop = io_loop()
    future = loop.create_future()
    loop.add_reader(descriptor, resolve, future, True)
    if or_writable:
        loop.add_writer(descriptor, resolve, future, True)
    try:
        return await _within(future, ms)
    finally:
        # A forked child has closed the socket, and shares the selector with its parent.
        if not loop.is_inherited():
            loop.remove_reader(descriptor)
            if or_writable:
                loop.remove_writer(descriptor)


def poll_one(descriptor: int, seconds: float, or_writable: bool) -> bool:
    if not hasattr(select, "poll"):
        return any(select.select([descriptor], [descriptor] if or_writable else [], [descriptor], seconds))
    poll = select.poll()
    poll.register(descriptor, select.POLLIN | (select.POLLOUT if or_writable else 0))
    return bool(poll.poll(seconds * 1_000))


class Waker:
    """Lets any thread end a wait of the call that made this. A wake-up that comes early ends the next wait."""

    def __init__(self) -> None:
        self.caller = caller()
        if self.caller:
            self._lock = threading.Lock()
            self._lock.acquire()
        else:
            self._loop = io_loop()
            self._woken: asyncio.Future[bool] = self._loop.create_future()

    def wake(self) -> None:
        if self.caller:
            with suppress(RuntimeError):
                self._lock.release()
        else:
            self._loop.mailbox.post(lambda: resolve(self._woken, True))

    async def wait(self, ms: float) -> bool:
        if self.caller:
            return await _blocking(lambda seconds: self._lock.acquire(timeout=seconds), ms)
        try:
            return await _within(self._woken, ms)
        finally:
            self._woken = self._loop.create_future()


async def look_up(host: str, port: int, ms: float) -> list[Any]:
    """The system's resolver takes no timeout. So a name is looked up in a thread that ends with it, if one can be started."""
    for family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError):
            socket.inet_pton(family, host)
            return [(family, socket.SOCK_STREAM, 0, "", (host, port))]
    waker = Waker()
    found: list[list[Any] | Exception] = []

    def ask() -> None:
        try:
            # Text needs a codec, which can no longer be imported at exit.
            found.append(socket.getaddrinfo(host.encode() if sys.is_finalizing() else host, port, 0, socket.SOCK_STREAM))
        except Exception as error:
            found.append(error)
        waker.wake()

    is_started = False
    if not (waker.caller and (host == "localhost" or sys.is_finalizing())):
        with suppress(RuntimeError):
            is_started = bool(_thread.start_new_thread(ask, ()))
    if not is_started and waker.caller:
        await _blocking(lambda _: ask(), ms)
    elif not is_started:
        ask()
    await waker.wait(ms)
    if not found:
        raise TimeoutError("timed out")
    if isinstance(found[0], Exception):
        raise found[0]
    return found[0]
