"""Extends the leases of a worker's messages, many in one request. Progress and the news of a cancellation travel with that."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ._errors import PlimsollError
from ._io import io_loop, spawn
from ._message import Event, Message
from ._operations import Operations
from ._process import now_ms
from ._retry import Retry, is_temporary
from ._transport import Request
from ._values import encode_request
from ._waits import warn

# With their progress, so many fit into the 256 KiB of a request.
BATCH_MAX = 500
TICK_MS = 100
REPORT_MS = 1_000
# A proxy may refuse a request with progress for its size. Leases are then extended without progress for so long.
REFUSED_MS = 600_000


@dataclass(eq=False, slots=True)
class Lease:
    message: Message
    lost: Event
    receipt: str
    length_ms: int
    since_ms: float
    """It began then or later."""
    extend_until_ms: float = math.inf
    begun_ms: float | None = None
    is_handled: bool = False
    reported: str | None = None
    on_lost: Callable[[str, bool], None] | None = None
    """Gets the reason, and whether leases are strict."""

    def after(self, part: float) -> float:
        return self.since_ms + self.length_ms * part


class Arrivals:
    """Knows how long data may have lain unread. A lease runs on while the process is paused, or C code holds the GIL."""

    def __init__(self) -> None:
        self._tick_ms = now_ms()
        self._tick()

    def _tick(self) -> None:
        # The sockets were read between any two ticks.
        self.since_ms, self._tick_ms = self._tick_ms, now_ms()
        self._timer: asyncio.Handle = asyncio.get_running_loop().call_later(TICK_MS / 1_000, self._tick_soon)

    def _tick_soon(self) -> None:
        # What this turn of the loop has read reaches its task only in the next one, and must do so before the tick.
        self._timer = asyncio.get_running_loop().call_soon(self._tick)

    def close(self) -> None:
        self._timer.cancel()


class Leases:
    def __init__(self, queue: Operations, are_strict: Callable[[], bool], on_failure: Callable[[BaseException], None]) -> None:
        self._queue, self._are_strict, self._on_failure = queue, are_strict, on_failure
        self._held: set[Lease] = set()
        self._due_ms = math.inf
        self._timer: asyncio.TimerHandle | None = None
        self._renewal: asyncio.Task[None] | None = None
        self._mailbox = io_loop().mailbox
        self._has_progress = False
        self._report_ms = self._refused_until_ms = 0.0

    def add(self, lease: Lease) -> None:
        lease.lost.on_progress = self._note_progress
        self._held.add(lease)
        self._plan(lease.after(1 / 3))

    def remove(self, lease: Lease) -> None:
        self._held.discard(lease)

    def close(self) -> None:
        self._held.clear()
        for pending in (self._timer, self._renewal):
            if pending:
                pending.cancel()

    def renew(self) -> "asyncio.Task[None]":
        self._renewal = self._renewal or spawn(self._renew())
        return self._renewal

    def _note_progress(self) -> None:
        """For any thread."""
        if not self._has_progress:
            self._has_progress = True
            self._mailbox.post(lambda: self._plan(self._report_ms))

    def _plan(self, due_ms: float) -> None:
        if due_ms < self._due_ms:
            if self._timer:
                self._timer.cancel()
            self._due_ms, self._timer = due_ms, asyncio.get_running_loop().call_later((due_ms - now_ms()) / 1_000, self.renew)

    async def _renew(self) -> None:
        now = now_ms()
        by_length: dict[int, list[Lease]] = {}
        # Those that are half way to their renewal go along.
        for lease in [lease for lease in self._held if lease.after(1 / 6) <= now]:
            if now >= lease.extend_until_ms and not lease.is_handled:
                self._lose(lease, "the handler has reached its time limit")
            else:
                by_length.setdefault(lease.length_ms, []).append(lease)
        try:
            for leases in by_length.values():
                for at in range(0, len(leases), BATCH_MAX):
                    await self._extend(leases[at : at + BATCH_MAX])
            if self._has_progress and now >= self._report_ms:
                await self._report()
        except Exception as error:
            self._held.clear()
            self._on_failure(error)
        self._renewal, self._due_ms = None, math.inf
        self._plan(min((lease.after(1 / 3) for lease in self._held), default=math.inf))
        if self._has_progress:
            self._plan(self._report_ms)

    async def _report(self) -> None:
        self._has_progress, self._report_ms = False, now_ms() + REPORT_MS
        changed = [lease for lease in self._held if lease.lost.progress != lease.reported]
        # One try, because the next renewal repeats it.
        with suppress(PlimsollError):
            for at in range(0, len(changed), BATCH_MAX):
                await self._send(changed[at : at + BATCH_MAX], {}, Retry(0, now_ms()))

    async def _extend(self, leases: list[Lease]) -> None:
        """A running job outlasts its lease while the broker is away. Only the broker can tell whether it has lost its message."""
        asked_ms, length_ms = now_ms(), leases[0].length_ms
        ends = (lease.after(1) for lease in leases if self._is_perishable(lease) or lease.after(1) > asked_ms)
        end_ms = min(ends, default=asked_ms + length_ms)
        # The last try may end a second after the lease, when another worker has the message.
        expiry = io_loop().call_later((end_ms - asked_ms) / 1_000, self._expire, leases, end_ms)
        try:
            await self._send(leases, {"lease_ms": length_ms}, Retry(end_ms - asked_ms, asked_ms, pause_max_ms=length_ms / 6))
        except PlimsollError as error:
            for lease in leases:
                if (self._is_perishable(lease) and lease.after(1) <= max(end_ms, now_ms())) or not is_temporary(error):
                    self._lose(lease, error.message)
            # The next renewal is due at once.
            return await asyncio.sleep(TICK_MS / 1_000)
        finally:
            expiry.cancel()
        for lease in leases:
            lease.since_ms = asked_ms

    def _expire(self, leases: list[Lease], end_ms: float) -> None:
        for lease in leases:
            if self._are_strict() and lease.begun_ms and lease.after(1) <= end_ms:
                self._lose(lease, "it has run out")

    def _is_perishable(self, lease: Lease) -> bool:
        return self._are_strict() or lease.begun_ms is None

    async def _send(self, leases: list[Lease], fields: dict[str, Any], retry: Retry) -> None:
        body = encode_request({"receipts": [lease.receipt for lease in leases], **fields})
        values = [lease.lost.progress for lease in leases]
        if has_progress := any(values) and now_ms() >= self._refused_until_ms:
            body = body[:-1] + f',"progress":[{",".join(value or "null" for value in values)}]}}'.encode()
        elif not fields:
            return
        try:
            reply = await self._queue.transport.send(Request(f"{self._queue.path}/extend", body, "results", lane=None), retry)
        except PlimsollError as error:
            if not has_progress or error.status != 413:
                raise
            warn(f"progress is not shown, because its request is too large: {error.message}")
            self._refused_until_ms = now_ms() + REFUSED_MS
            return await self._send(leases, fields, retry)
        for at in reply.fields.get("cancelled", ()):
            leases[at].lost.is_cancelled = True
        for lease, value, result in zip(leases, values, reply.fields["results"], strict=True):
            lease.reported = value
            if result in ("gone", "foreign"):
                self._lose(lease, "the message is cancelled" if lease.lost.is_cancelled else "it has ended")

    def _lose(self, lease: Lease, reason: str) -> None:
        if lease in self._held and not lease.is_handled:
            warn(f"the lease of message {lease.message.id} is no longer extended: {reason}")
            io_loop().outside(lease.message.lease_lost.set)
            if lease.on_lost:
                lease.on_lost(reason, self._are_strict())
        self.remove(lease)
