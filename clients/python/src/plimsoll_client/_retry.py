"""Decides when to try again. The caller supplies time and randomness."""

from ._errors import PlimsollError

# The broker remembers a key for five minutes. A later retry could store the message twice.
KEY_LASTS_MS = 240_000


class Retry:
    """The tries of one request. Times count from the first try."""

    def __init__(self, timeout_ms: float, *, keyed: bool = False) -> None:
        self.outcome_unknown = False
        self._end_ms = timeout_ms
        self._keyed = keyed
        self._backoff_ms = 100

    def is_overdue(self, now_ms: float) -> bool:
        """Whether it is too late to begin a try. The last try is due at the very end, and may be a little late."""
        return now_ms > self._end_ms + 1_000

    def response_ms(self, now_ms: float) -> float:
        """How long a try may take. The broker itself gives up on its disk after 30 s."""
        return min(max(self._end_ms - now_ms, 1_000), 35_000)

    def pause_ms(self, error: PlimsollError, sent_ms: float, now_ms: float, jitter: float) -> float | None:
        """The pause after a failed try, or None to give up. `jitter` is between 0 and 1."""
        self.outcome_unknown |= error.outcome_unknown
        if error.outcome_unknown and self._keyed:
            self._end_ms = min(self._end_ms, sent_ms + KEY_LASTS_MS)
        left_ms = self._end_ms - now_ms
        if not _is_temporary(error) or left_ms <= (error.retry_after_ms or 0):
            return None
        pause_ms = error.retry_after_ms or self._backoff_ms
        self._backoff_ms = min(self._backoff_ms * 2, 5_000)
        return min(pause_ms * (1 + jitter / 4), left_ms)


def _is_temporary(error: PlimsollError) -> bool:
    if error.status is None:
        return error.code == "CONNECTION_FAILED"
    if error.code == "TOO_MANY_FAILED_LOGINS":
        return False  # It has status 429, but only a wrong token gets it.
    return error.status in (408, 429) or error.status >= 500
