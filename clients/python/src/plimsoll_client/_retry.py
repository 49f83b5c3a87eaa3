"""Decides when to try again. The caller supplies time and randomness."""

import math
from typing import NamedTuple

from ._errors import PlimsollError

# The broker remembers a key for five minutes. A later retry could store the message twice.
KEY_LASTS_MS = 240_000
# Some proxies give up after 15 s.
TRY_MAX_MS = 12_000
# Longer than a failover or a restart, and far shorter than a web server lets a request take.
OUTAGE_MS = 5_000


class Patience(NamedTuple):
    """How long a call is retried."""

    timeout_ms: float
    outage_ms: float = math.inf
    """The limit while the broker is away, from the end of the first try that has found it so."""


class Retry:
    """The tries of one request."""

    def __init__(
        self,
        timeout_ms: float,
        start_ms: float,
        *,
        keyed: bool = False,
        pause_max_ms: float = 86_400_000,
        repeatable: bool = True,
        outage_ms: float = math.inf,
    ) -> None:
        self.outcome_unknown = False
        self._end_ms = start_ms + timeout_ms
        self._keyed = keyed
        self._repeatable = repeatable
        self._pause_max_ms = pause_max_ms
        self._backoff_ms = 100
        self._outage_ms, self._outage_end_ms = outage_ms, math.inf

    def note_outage(self, error: PlimsollError, since_ms: float) -> None:
        """Takes a failed try. An outage counts from the earliest time that it is given."""
        self._outage_end_ms = min(self._outage_end_ms, since_ms + self._outage_ms) if is_outage(error) else math.inf

    def postpone(self, waited_ms: float) -> None:
        """Leaves out a wait inside the client, unless the broker might forget the key meanwhile."""
        if not (self._keyed and self.outcome_unknown):
            self._end_ms += waited_ms

    def renew(self, end_ms: float, pause_max_ms: float) -> None:
        """For a job that waits for room. The broker may forget the key meanwhile, but another attempt would have a new one too."""
        self._end_ms, self._pause_max_ms = end_ms, pause_max_ms

    def is_overdue(self, now_ms: float) -> bool:
        """Whether it is too late to begin a try. The last try is due at the very end, and may be a little late."""
        return self.left_ms(now_ms) < -1_000

    def response_ms(self, now_ms: float, wait_ms: float = 0) -> float:
        """How long a try may take, if the broker is asked to wait `wait_ms`. A dead connection must leave time for other tries."""
        return min(max(self.left_ms(now_ms) / 3, 1_000) + wait_ms, TRY_MAX_MS)

    def left_ms(self, now_ms: float) -> float:
        return min(self._end_ms, self._outage_end_ms) - now_ms

    def note(self, error: PlimsollError, sent_ms: float) -> None:
        self.outcome_unknown |= error.outcome_unknown
        if error.outcome_unknown and self._keyed:
            self._end_ms = min(self._end_ms, sent_ms + KEY_LASTS_MS)

    def pause_ms(self, error: PlimsollError, sent_ms: float, now_ms: float, jitter: float) -> float | None:
        """The pause after a failed try, or None to give up. `jitter` is between 0 and 1."""
        self.note(error, sent_ms)
        self.note_outage(error, now_ms)
        left_ms = self.left_ms(now_ms)
        # Only a rate's hint is exact. Space may come back earlier than the broker expects.
        if not is_temporary(error) or left_ms <= _rate_hint_ms(error) or (self.outcome_unknown and not self._repeatable):
            return None
        pause_ms = min(error.retry_after_ms or self._backoff_ms, self._pause_max_ms)
        # A node that starts or stops always asks for a second, but the next try may reach another.
        if error.code == "ERR_UNAVAILABLE":
            pause_ms = min(pause_ms, self._backoff_ms)
        self._backoff_ms = min(self._backoff_ms * 2, 5_000)
        return min(pause_ms * (1 + jitter / 4), left_ms)

    def final(self, error: PlimsollError) -> PlimsollError:
        """Completes the error with which the tries end."""
        error.outcome_unknown = self.outcome_unknown
        if _rate_hint_ms(error):
            error.message += f"; the wait of {error.retry_after_ms} ms is longer than what is left of the timeout"
        return error


def _rate_hint_ms(error: PlimsollError) -> float:
    return (error.retry_after_ms or 0) if error.code == "rate_limited" else 0


def is_outage(error: PlimsollError) -> bool:
    """Whether the broker is away, as seen directly or through a proxy."""
    return error.code == "CONNECTION_FAILED" or error.status in (502, 503, 504)


def is_temporary(error: PlimsollError) -> bool:
    if error.status is None:
        return error.code == "CONNECTION_FAILED"
    if error.code == "TOO_MANY_FAILED_LOGINS":
        return False  # It has status 429, but only a wrong token gets it.
    return error.status in (408, 429) or error.status >= 500
