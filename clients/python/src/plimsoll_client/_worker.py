"""Starts and stops the consumers of a worker."""

import asyncio
import operator
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext

from ._consumer import Consumer, Plan
from ._handler import Loop, Route, check_handler
from ._io import Call, IoLoop, caller_mailbox, io_loop, resolve, shared_loop
from ._leases import Arrivals
from ._message import Message
from ._operations import Operations
from ._options import WorkerOptions, refuse_unknown
from ._signals import linger_seconds, stopping_on_signals
from ._throttle import write_throttles
from ._values import Duration, milliseconds, request_fields, time_limit

# A signal that reaches another thread does not wake the main one, which has to run its handler.
WAKE_SECONDS = 0.5


def make_plan(queue: Operations, route: Callable[[Message], Route], options: WorkerOptions, backoff_ms: int | None = None) -> Plan:
    refuse_unknown(options, WorkerOptions.__optional_keys__)
    concurrency = operator.index(request_fields({"concurrency": options.get("concurrency", 1)})["concurrency"])
    if concurrency < 1:
        raise ValueError("concurrency must be at least 1")
    extend_for_ms = milliseconds(options.get("extend_for_ms", 3_600_000), "extend_for_ms")
    fields = request_fields({"lease_ms": options.get("lease_ms"), "consumer": options.get("consumer")})
    return Plan(queue, route, concurrency, extend_for_ms, fields, write_throttles(options.get("throttles", ())), backoff_ms)


def handler_timeout(timeout: Duration | None) -> float | None:
    if timeout is not None and not time_limit(timeout, "timeout_ms"):
        raise ValueError("the timeout of a handler must be more than 0, or None")
    return None if timeout is None else time_limit(timeout, "timeout_ms")


def plan_for_handler(queue: Operations, handler: Callable[[Message], object], options: WorkerOptions, may_be_async: bool) -> Plan:
    route = Route(handler, check_handler(handler, may_be_async), handler_timeout(options.get("timeout_ms")))
    return make_plan(queue, lambda _: route, options)


class Run:
    """One call of `run`. A failure ends only this, so that the worker can be run again."""

    def __init__(self, plans: Sequence[Plan], io: IoLoop, loop: Loop | None, until_empty: bool) -> None:
        self._plans, self._loop, self._until_empty = plans, loop, until_empty
        self._io = io.mailbox
        self._consumers: list[Consumer] = []
        self._is_stopped = False
        self._failure: BaseException | None = None

    def stop(self) -> None:
        """For any thread."""
        self._io.post(self._stop)

    async def work(self) -> BaseException | None:
        """Returns the failure, because asyncio would end the I/O thread at a SystemExit."""
        if self._is_stopped:
            return None
        arrivals = Arrivals()
        self._consumers = [Consumer(plan, self._loop, arrivals, self._fail) for plan in self._plans]
        for consumer in self._consumers:
            consumer.start(self._stop_if_empty if self._until_empty else None)
        try:
            await asyncio.gather(*(consumer.finish() for consumer in self._consumers))
        finally:
            arrivals.close()
        await io_loop().flush_log()
        return self._failure

    def _stop(self) -> None:
        if not self._is_stopped:
            self._is_stopped = True
            for consumer in self._consumers:
                consumer.stop()

    def _fail(self, error: BaseException) -> None:
        self._failure = self._failure or error
        self._stop()

    def _stop_if_empty(self) -> None:
        # A job may have published to any of the queues.
        settled_ms = max(consumer.settled_ms for consumer in self._consumers)
        if all(not consumer.feed.unsettled and consumer.empty_ms > settled_ms for consumer in self._consumers):
            self._stop()


class BaseWorker:
    def __init__(self, plans: Sequence[Plan]) -> None:
        self._plans = plans
        self._runs: list[Run] = []
        self._is_stopped = False

    def stop(self) -> None:
        """Asks the worker to stop for good, and returns at once. Any thread may call this."""
        self._is_stopped = True
        for run in list(self._runs):
            run.stop()

    @contextmanager
    def _running(self, io: IoLoop, loop: Loop | None, signals: bool, until_empty: bool) -> Iterator[Run]:
        run = Run(self._plans, io, loop, until_empty)
        self._runs.append(run)
        try:
            if self._is_stopped:
                run.stop()
            with stopping_on_signals(self.stop, io) if signals else nullcontext():
                yield run
        finally:
            self._runs.remove(run)


class Worker(BaseWorker):
    """Handles messages in threads of its own. `Queue.worker` and `Client.worker` make one."""

    def run(self, *, signals: bool = True, until_empty: bool = False) -> None:
        """Works until `stop`, SIGTERM or SIGINT, and returns when the messages in progress are settled.

        A second signal ends the process at once. Signals are handled only with `signals`, while the main thread runs a worker.
        With `until_empty` it also returns when no message is ready or in progress.
        Raises PlimsollError if retries cannot help, for example if the queue is missing or the token is revoked.
        """
        ended, io = threading.Event(), IoLoop()
        with self._running(io, None, signals, until_empty) as run:

            def end() -> None:
                io.stop()
                io.outside(ended.set)

            call = Call(io, run.work(), end)
            try:
                while not ended.wait(WAKE_SECONDS):
                    pass
            finally:
                # After a KeyboardInterrupt too, the messages in progress are finished.
                run.stop()
                ended.wait()
            io.thread.join()
            time.sleep(linger_seconds())
        if failure := call.result():
            raise failure


class AsyncWorker(BaseWorker):
    """Runs async handlers on the caller's event loop, and other handlers in threads."""

    async def run(self, *, signals: bool = True, until_empty: bool = False) -> None:
        """As `Worker.run`. If it is cancelled, it cancels the async handlers, and their messages go back without losing an attempt."""
        loop, mailbox = Loop(), caller_mailbox()
        ended: asyncio.Future[None] = mailbox.loop.create_future()
        with self._running(shared_loop(), loop, signals, until_empty) as run:
            call = Call(shared_loop(), run.work(), lambda: mailbox.post(resolve, ended, None))
            try:
                while not ended.done():
                    await asyncio.wait([ended], timeout=WAKE_SECONDS)
            except asyncio.CancelledError:
                run.stop()
                loop.cancel()
                await asyncio.wait([ended])
                raise
            finally:
                # After a second cancellation nobody is left to run handlers, so their leases must end.
                call.cancel()
            await asyncio.sleep(linger_seconds())
        if failure := call.result():
            raise failure
