"""Paces a worker's own calls to a third party."""

import math
import threading
import time
from collections.abc import Iterable
from contextlib import ExitStack
from typing import Any, Protocol, cast

from ._errors import Hold
from ._io import wait
from ._process import PerProcess, now_ms
from ._rate_headers import read_hints
from ._schedule import PacedBy, Schedule
from ._turns import CHECK_MS, Place, Turns
from ._values import Duration, time_limit
from ._waits import block

Pairs = Iterable[tuple[Any, Any]]


class Headers(Protocol):
    def items(self) -> Pairs: ...


class NotReady(Hold):
    """A pacer has no turn in time. If a handler lets it pass, its message is held until the turn is expected."""

    def __init__(self, ms: float, by: PacedBy) -> None:
        super().__init__(ms)
        self.args = ms, by
        self.by = by

    def __str__(self) -> str:
        return f"no call for {self.ms} ms, because of the {self.by}"


class Pacer:
    """Spaces the calls of one process to an API evenly, and holds them when the API says that its limit is reached.

    Callers get their turns in the order in which they came, and a pause saves up no burst. Threads and tasks may share a pacer.
    """

    def __init__(self, calls: float, per_ms: Duration = 1_000) -> None:
        """With a `per_ms` of 0 only the API's responses hold calls back."""
        if not calls > 0 or not math.isfinite(interval_ms := time_limit(per_ms, "per_ms") / calls):
            raise ValueError("a pacer needs more than 0 calls in a finite time")
        schedule = Schedule(interval_ms)
        self._line = PerProcess(lambda: Line(schedule))

    def ready(self, within_ms: Duration = math.inf) -> None:
        """Waits for the turn of one call. Raises NotReady as soon as it is known that the turn comes later than `within_ms`."""
        block(self._wait(within_ms))

    async def ready_async(self, within_ms: Duration = math.inf) -> None:
        """As `ready`. If it is cancelled, the next caller moves up."""
        await wait(self._wait(within_ms))

    def observe(self, status: int, headers: Headers | Pairs) -> None:
        """Learns from the response to a call. Call it once for each response."""
        joined: dict[str, str] = {}
        for pair in headers.items() if hasattr(headers, "items") else headers:
            name, value = (part.decode("latin-1") if isinstance(part, bytes) else str(part) for part in pair)
            joined[name.lower()] = f"{joined[name.lower()]}, {value}" if name.lower() in joined else value.strip()
        hints = read_hints(status, joined, time.time())
        line = self._line.get()
        with line.lock:
            line.schedule.learn(status, hints, now_ms())
            line.review()

    @property
    def remaining(self) -> int | None:
        """How many calls are left of the API's tightest budget, if it has named one that still lasts."""
        line = self._line.get()
        with line.lock:
            return line.schedule.remaining(now_ms())

    async def _wait(self, within: Duration) -> None:
        await self._line.get().join(time_limit(within, "within_ms"))


class Waiter(Place):
    end_ms = math.inf
    refusal: NotReady | None = None


class Line:
    """The callers that wait. Only the first one watches the clock."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule, self.lock = schedule, threading.RLock()
        self._turns = Turns(1)

    async def join(self, within_ms: float) -> None:
        own = Waiter()
        own.end_ms = now_ms() + within_ms
        with ExitStack() as stack:
            with self.lock:
                if self._is_in_time(own, len(self._turns.places)):
                    stack.callback(self._turns.leave, own)
                    self._turns.join(own)
            await self._turns.wait(own)
            while not own.refusal:
                with self.lock:
                    if (wait_ms := self.schedule.turn(now_ms(), 0)[0]) <= 0:
                        stack.close()
                        return self.schedule.take(now_ms())
                    # A review does not reach it.
                    if not own.is_queued and not self._is_in_time(own, 0):
                        continue
                await own.wait(min(wait_ms, CHECK_MS))
            raise own.refusal

    def review(self) -> None:
        """A response has changed the schedule."""
        ahead = 0
        for waiter in cast(list[Waiter], self._turns.places[:]):
            if waiter.end_ms == math.inf or self._is_in_time(waiter, ahead):
                ahead += 1
            else:
                self._turns.dismiss(waiter)
        for first in self._turns.places[:1]:
            first.wake()

    def _is_in_time(self, waiter: Waiter, ahead: int) -> bool:
        now = now_ms()
        wait_ms, by = self.schedule.turn(now, ahead)
        if now + wait_ms > max(waiter.end_ms, now):
            waiter.refusal = NotReady(wait_ms, by)
        return not waiter.refusal
