"""Logs an outage of the broker as a whole, because a worker with many queues makes thousands of tries during one."""

import math

from ._errors import PlimsollError
from ._process import now_ms
from ._retry import is_outage
from ._waits import warn

REMINDER_MS = 60_000


class OutageLog:
    is_enabled = _is_away = False
    _changed_ms = _warned_ms = -math.inf

    def covers(self, error: PlimsollError) -> bool:
        """The broker's other errors concern only some requests."""
        return self.is_enabled and is_outage(error) and error.code in ("CONNECTION_FAILED", "UNEXPECTED_RESPONSE", "ERR_UNAVAILABLE")

    def note(self, begun_ms: float, error: PlimsollError | None = None) -> None:
        """Takes the end of a try. One that began before the last change says nothing about the present."""
        if begun_ms < self._changed_ms or not (error or self._is_away):
            return
        now = now_ms()
        seconds = (now - self._changed_ms) / 1_000
        if error and self.covers(error):
            if not self._is_away:
                self._is_away, self._changed_ms, self._warned_ms = True, now, now
                warn(f"the broker is unavailable, and the worker keeps trying: {error.message}")
            elif now >= self._warned_ms + REMINDER_MS:
                self._warned_ms = now
                warn(f"the broker is still unavailable after {seconds:.0f} s: {error.message}")
        elif self._is_away and (not error or error.status):
            self._is_away, self._changed_ms = False, now
            warn(f"the broker is back after {seconds:.0f} s")
