"""The exceptions of this package."""

import math
from typing import Any, Literal


class PlimsollError(Exception):
    """A request failed."""

    def __init__(self, code: str, message: str, status: int | None = None) -> None:
        super().__init__(code, message, status)
        self.code = code
        """The broker's code, or CONNECTION_FAILED, TLS_FAILED or UNEXPECTED_RESPONSE."""
        self.message = message
        self.status = status
        """The HTTP status, if there was a response."""
        self.outcome_unknown = False
        """Whether one of the tries may have taken effect."""
        self.key: str | None = None
        """The idempotency key of a failed publish. Use it to publish the message again."""
        self.retry_after_ms: float | None = None
        self.request_id: str | None = None
        self.details: dict[str, Any] = {}

    def __str__(self) -> str:
        text = self.message if self.message.startswith(self.code) else f"{self.code}: {self.message}"
        return f"{text} (the request may have taken effect)" if self.outcome_unknown else text


class Reject(Exception):
    """A handler raises this to make its message dead at once, without further attempts."""


class Hold(Exception):
    """A handler raises this after a 429. Its message goes back without losing an attempt.

    The message's throttle buckets, or its whole queue, deliver nothing for `ms`: at least 1, and at most a day.
    """

    def __init__(self, ms: float, scope: Literal["key", "queue"] = "key") -> None:
        if scope not in ("key", "queue"):
            raise ValueError('the scope of a hold must be "key" or "queue"')
        super().__init__(ms, scope)
        self.ms = math.ceil(min(max(ms, 1), 86_400_000))
        self.scope = scope
