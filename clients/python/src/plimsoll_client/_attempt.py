"""Begins a handler only on a fresh lease, and ends the wait for it at its timeout."""

import asyncio
from typing import Any

from ._handler import Awaiting, Loop, Route, Settlement, call_in_thread
from ._io import Threads, io_loop, resolve
from ._leases import Lease
from ._process import now_ms
from ._waits import warn


class Attempt:
    def __init__(self, route: Route, lease: Lease, extend_for_ms: float, *, needs_fresh_lease: bool) -> None:
        self._route, self._lease, self._extend_for_ms, self._needs_fresh_lease = route, lease, extend_for_ms, needs_fresh_lease
        self._timer: asyncio.TimerHandle | None = None
        self._io = io_loop().mailbox

    async def run(self, threads: Threads, loop: Loop | None) -> Settlement | None:
        """None if the handler has not begun, because the lease is nearly over."""
        route, message, self._loop = self._route, self._lease.message, loop
        self._outcome: asyncio.Future[Any]
        try:
            if loop and route.is_async:
                self._outcome = loop.start(lambda: route.call(message), message, self._begin)
            else:
                self._outcome = threads.submit(lambda: call_in_thread(route, message, bool(loop)) if self._begin() else None)
            outcome: Settlement | Awaiting | None = await self._outcome
            if not isinstance(outcome, Awaiting):
                return outcome
            assert loop
            self._outcome = awaited = loop.start(lambda: outcome.value, message, lambda: True)
            return await awaited
        finally:
            if self._timer:
                self._timer.cancel()

    def _begin(self) -> bool:
        """Runs where the handler does, right before it."""
        now = now_ms()
        if self._lease.message.lease_lost.is_set() or (self._needs_fresh_lease and now > self._lease.after(1 / 2)):
            return False
        timeout_ms = self._route.timeout_ms
        self._lease.extend_until_ms = now + max(self._extend_for_ms, timeout_ms or 0)
        if timeout_ms is not None:
            self._io.post(self._set_timer, timeout_ms)
        return True

    def _set_timer(self, timeout_ms: float) -> None:
        self._timer = self._io.loop.call_later(timeout_ms / 1_000, self._time_out, timeout_ms)

    def _time_out(self, timeout_ms: float) -> None:
        if self._outcome.done():
            return
        text = f"the handler timed out after {timeout_ms:.0f} ms"
        warn(f"{text} on message {self._lease.message.id}")
        io_loop().outside(self._lease.message.lease_lost.set)
        resolve(self._outcome, Settlement("nack", {"error": f"TimeoutError: {text}"}))
        if self._loop:
            self._loop.time_out(self._outcome)
