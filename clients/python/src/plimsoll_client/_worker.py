"""Receives messages, runs a handler, and settles them."""

import inspect
import math
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from ._errors import Hold, PlimsollError, Reject
from ._message import Message, read_message
from ._retry import Retry
from ._stop import Stop
from ._throttle import Throttle, session
from ._transport import Request, Transport, log

# Short, because a stop waits for the poll behind a proxy that ignores a half-closed connection.
POLL_MS = 5_000


@dataclass(frozen=True)
class WorkerOptions:
    concurrency: int
    lease_ms: int | None
    extend_for_ms: float
    consumer: str | None
    settle_ms: float
    throttles: Sequence[Throttle]


class Worker:
    """Handles the messages of one queue. `Queue.worker` makes one."""

    def __init__(
        self, transport: Transport, path: str, handler: Callable[[Message], object], options: WorkerOptions
    ) -> None:
        if not callable(handler) or inspect.iscoroutinefunction(handler):
            raise TypeError("the handler must be a function that is not async; it may call asyncio.run")
        if options.concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        if not all(isinstance(throttle, Throttle) for throttle in options.throttles):
            raise TypeError("throttles must be a list of Throttle")
        self._transport = transport
        self._path = path
        self._handler = handler
        self._options = options
        self._stop = Stop()
        self._failures: list[BaseException] = []

    def run(self, *, signals: bool = True) -> None:
        """Works until `stop`, SIGTERM or SIGINT, and returns when the messages in progress are settled.

        A second signal ends the process at once. Signals are handled only in the main thread, and only with `signals`.
        Raises PlimsollError if retries cannot help, for example if the queue is missing or the token is revoked.
        """
        with (
            _on_signals(self.stop, signals and threading.current_thread() is threading.main_thread()),
            session(self._transport, self._path, self._options.throttles) as declared,
        ):
            slots = [threading.Thread(target=self._run_slot, args=(declared,)) for _ in range(self._options.concurrency)]
            try:
                for slot in slots:
                    slot.start()
                for slot in slots:
                    # A signal that reaches another thread does not wake this one, which has to run its handler.
                    while slot.is_alive():
                        slot.join(0.5)
            except BaseException:
                self.stop()
                raise
        if self._failures:
            raise self._failures[0]

    def stop(self) -> None:
        """Asks the worker to stop for good, and returns at once. Any thread may call this."""
        self._stop.set()

    def _run_slot(self, declared: dict[str, Any]) -> None:
        body = {"wait_ms": POLL_MS, "lease_ms": self._options.lease_ms, "consumer": self._options.consumer, **declared}
        receive = Request(f"{self._path}/receive", body, "messages")
        try:
            while not self._stop.is_set():
                for delivery in self._transport.send(receive, Retry(math.inf), self._stop):
                    self._handle(delivery)
        except BaseException as error:
            # A stop makes the open poll fail.
            if not (self._stop.is_set() and isinstance(error, PlimsollError)):
                self._failures.append(error)
                self.stop()

    def _handle(self, delivery: dict[str, Any]) -> None:
        message = read_message(delivery)
        done = Stop()
        threading.Thread(target=self._keep_lease, args=(delivery, message, done), daemon=True).start()
        try:
            try:
                if inspect.iscoroutine(self._handler(message)):
                    raise TypeError("the handler returned a coroutine without running it")
            finally:
                done.set()
        except Hold as hold:
            self._settle(delivery, "nack", hold_ms=hold.ms, hold=hold.scope)
        except Reject as error:
            self._settle(delivery, "reject", str(error))
        except BaseException as error:
            log.warning("the handler failed on message %s", message.id, exc_info=True)
            self._settle(delivery, "nack", f"{type(error).__name__}: {error}")
            if not isinstance(error, Exception):
                raise
        else:
            self._settle(delivery, "ack")

    def _keep_lease(self, delivery: dict[str, Any], message: Message, done: Stop) -> None:
        lease_ms = delivery["lease_ms"]
        extend = Request(f"{self._path}/extend", {"receipt": delivery["receipt"], "lease_ms": lease_ms}, "result")
        end = time.monotonic() + self._options.extend_for_ms / 1_000
        reason = "the handler has reached its time limit"
        try:
            while not done.wait(lease_ms / 3 / 1_000) and time.monotonic() < end:
                self._transport.send(extend, Retry(lease_ms * 2 / 3), done)
        except PlimsollError as error:
            reason = error.message
        if not done.is_set():
            log.warning("the lease of message %s is no longer extended: %s", message.id, reason)
            message.lease_lost.set()

    def _settle(self, delivery: dict[str, Any], verb: str, reason: str = "", **fields: object) -> None:
        # The broker keeps 256 bytes, and refuses lone surrogates.
        body = {"receipt": delivery["receipt"], "error": reason[:256].encode(errors="replace").decode() or None, **fields}
        try:
            self._transport.send(Request(f"{self._path}/{verb}", body, "result"), Retry(self._options.settle_ms))
        except PlimsollError as error:
            log.warning("the %s of message %s failed, so it may come again: %s", verb, delivery["id"], error.message)


@contextmanager
def _on_signals(stop: Callable[[], None], enabled: bool) -> Iterator[None]:
    numbers = (signal.SIGTERM, signal.SIGINT) if enabled else ()

    def on_first(*_: object) -> None:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)
        stop()
        log.warning("stopping after the messages in progress; a second signal stops at once")

    previous = {number: signal.signal(number, on_first) for number in numbers}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
