"""Follows the broker's token bucket by its RateLimit headers, so that publishes wait instead of being refused."""

import math
from collections.abc import Mapping

from ._errors import PlimsollError
from ._rate_headers import items, number

BYTES_A_TOKEN = 16_384
# A policy with a window of a day is a quota, which does not refill evenly.
QUOTA_SECONDS = 86_400


def cost(size: int) -> int:
    return math.ceil(size / BYTES_A_TOKEN)


class Allowance:
    """The caller supplies the time. Threads share it without a lock: a lost update only spoils the estimate until the next response."""

    def __init__(self) -> None:
        self._policy: tuple[float, float] | None = None
        self._left = self._at_ms = self._per_ms = 0.0
        self._per_ms_max = math.inf
        self._unanswered = 0

    def is_limited(self) -> bool:
        return self._policy is not None

    def tokens(self, now_ms: float) -> float:
        return min(self._left + (now_ms - self._at_ms) * self._per_ms, policy[0]) if (policy := self._policy) else math.inf

    def wait_ms(self, tokens: int, now_ms: float) -> float:
        return max(min(tokens, policy[0]) - self.tokens(now_ms), 0) / self._per_ms if (policy := self._policy) else 0

    def spend(self, tokens: int, now_ms: float) -> None:
        self._unanswered += tokens
        if self._policy:
            self._left, self._at_ms = self.tokens(now_ms) - tokens, now_ms

    def learn(self, tokens: int, headers: Mapping[str, str] | None, has_waited: bool, now_ms: float) -> None:
        """Takes the response, if there was one, to a request that has spent `tokens`."""
        self._unanswered -= tokens
        if headers is None:
            return
        if not (bucket := _tightest_bucket(headers)):
            self._policy = None
            return
        left, burst, seconds = bucket
        if self._policy != (burst, seconds):
            self._per_ms, self._per_ms_max, self._policy = burst / seconds / 1_000, math.inf, (burst, seconds)
        elif has_waited and left + tokens >= burst:
            # The window is rounded up to whole seconds. A bucket that was full after the wait may refill faster than it says.
            self._per_ms = min(self._per_ms * 2, self._per_ms_max, burst / (seconds - 1) / 1_000 if seconds > 1 else burst)
        self._left, self._at_ms = left - self._unanswered, now_ms

    def note_refusal(self, error: PlimsollError) -> None:
        """A refusal names the exact rate."""
        if str(error.details.get("setting")).endswith("per_second") and (limit := number(str(error.details.get("limit")))):
            self._per_ms_max = limit / 1_000
            self._per_ms = min(self._per_ms, self._per_ms_max)


def _tightest_bucket(headers: Mapping[str, str]) -> tuple[float, float, float] | None:
    if "ratelimit" not in headers:
        return None
    policies, buckets = items(headers.get("ratelimit-policy", "")), []
    for name, limit in items(headers["ratelimit"]).items():
        policy = policies.get(name, {})
        left, burst, seconds = number(limit.get("r")), number(policy.get("q")), number(policy.get("w"))
        if left is not None and burst and seconds and seconds < QUOTA_SECONDS:
            buckets.append((left, burst, seconds))
    return min(buckets, default=None)
