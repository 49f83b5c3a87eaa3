"""What follows a job's attempt before its message is settled: its own retry rules, the log, and the hooks for a final failure."""

import asyncio
import dataclasses
import math
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from ._attempt import Attempt, Runners
from ._errors import PlimsollError
from ._handler import GIVE_BACK, Route, Settlement, with_backoff
from ._io import io_loop, spawn
from ._leases import Lease
from ._life import FAILURE_TIMEOUT_MS, failure_route
from ._log import job_fields, write_end
from ._message import Event
from ._operations import Operations
from ._process import now_ms
from ._retry import Retry
from ._transport import Request
from ._waits import warn

# An operator may change the queue's max_attempts, so a failure asks for it again after this time.
SETTINGS_MS = 1_000
# A handler that has timed out in this process gets so long for its `finally`, before the hooks run.
CLEAN_UP_SECONDS = 5
# With so many unwritten lines, jobs wait for the log.
LINES_MAX = 1_000


def uses_attempt(settlement: Settlement) -> bool:
    return settlement.verb != "ack" and "hold_ms" not in settlement.fields


def by_own_rules(settlement: Settlement, route: Route, attempts: int) -> Settlement:
    """Applies the job's own `max_attempts` and `retry_delay_ms`."""
    if uses_attempt(settlement) and attempts >= (route.max_attempts or math.inf):
        fields = {name: value for name, value in settlement.fields.items() if name != "delay_ms"}
        return dataclasses.replace(settlement, verb="reject", fields=fields)
    return settlement if route.retry_delay_ms is None else with_backoff(settlement, route.retry_delay_ms, attempts)


class Endings:
    """Those of one queue."""

    def __init__(self, queue: Operations, runners: Runners, are_logged: bool) -> None:
        self._queue, self._runners, self._are_logged = queue, runners, are_logged
        self._max_attempts: float | None = None
        self.is_ordered = False
        self._asked_ms = -math.inf
        self._asking: asyncio.Task[None] | None = None
        self.attempts: set[Attempt] = set()
        """The hooks that are running."""

    def note_settings(self, settings: Mapping[str, Any]) -> None:
        self._max_attempts = settings["max_attempts"] or math.inf
        self.is_ordered = bool(settings.get("ordering_key"))

    def learn_settings(self) -> None:
        """A plain handler's worker has not read the settings yet, and the broker may be away when they are needed."""
        if self._max_attempts is None:
            self._refresh()

    def _refresh(self) -> "asyncio.Task[None]":
        if not self._asking or now_ms() >= self._asked_ms + SETTINGS_MS:
            self._asking, self._asked_ms = spawn(self._ask()), now_ms()
        return self._asking

    async def _ask(self) -> None:
        with suppress(PlimsollError):
            reply = await self._queue.transport.send(Request(self._queue.path, b"", "settings", "GET"), Retry(0, now_ms()))
            self.note_settings(reply.fields["settings"])

    async def conclude(self, lease: Lease, route: Route, settlement: Settlement, running: "asyncio.Future[Any] | None") -> Settlement:
        message, duration_ms = lease.message, now_ms() - (lease.begun_ms or now_ms())
        has_hooks = bool(route.on_final_failure or self._queue._client.on_final_failure)
        lease.is_handled = True
        if not message.cancelled:
            settlement = by_own_rules(settlement, route, message.attempts)
        if not has_hooks and not self._are_logged:
            return settlement
        outcome = await self._outcome(lease, settlement)
        error = settlement.fields.get("error") if outcome in ("failed", "dead") else None
        if outcome == "dead" and has_hooks and not await self._run_hooks(lease, route, error or "", running):
            outcome, settlement = "postponed", GIVE_BACK
        if self._are_logged and (lease.begun_ms or outcome == "dead"):
            fields = {**job_fields(message), "duration_ms": round(duration_ms), "outcome": outcome, **({"error": error} if error else {})}
            with suppress(RuntimeError):
                written = io_loop().logger.submit(partial(write_end, fields))
                if io_loop().logger.busy > LINES_MAX:
                    await written
        return settlement

    async def _outcome(self, lease: Lease, settlement: Settlement) -> str:
        if settlement.verb == "ack":
            return "skipped" if lease.lost.is_skipped else "done"
        if lease.message.cancelled:
            return "cancelled"
        if not uses_attempt(settlement):
            return "postponed"
        if settlement.verb == "nack":
            await asyncio.wait([self._refresh()])
        return "dead" if settlement.verb == "reject" or lease.message.attempts >= (self._max_attempts or math.inf) else "failed"

    async def _run_hooks(self, lease: Lease, route: Route, error: str, running: "asyncio.Future[Any] | None") -> bool:
        """False if a stop has kept them from running. The message then goes back, so that they run after its next attempt."""
        if running and not running.done():
            await asyncio.wait([running], timeout=CLEAN_UP_SECONDS)
        # The job's own `lease_lost` is set after a timeout.
        state = Event(lease.message.stopping)
        state.source = self._queue
        own = dataclasses.replace(lease, message=dataclasses.replace(lease.message, lease_lost=state), lost=state)
        hooks = failure_route(route, self._queue._client, error)
        self.attempts.add(attempt := Attempt(hooks, own, self._runners, FAILURE_TIMEOUT_MS, needs_fresh_lease=False, failure=error))
        try:
            ended = await attempt.run(None, lambda: False)
        finally:
            self.attempts.remove(attempt)
        if ended and uses_attempt(ended):
            warn(f"the hooks of on_final_failure did not finish for message {lease.message.id}: {ended.fields.get('error')}")
        return ended is not GIVE_BACK
