"""The exceptions of this package."""

import builtins
import copy
import math
import sys
from typing import Any, Literal

from ._values import Duration, milliseconds


class PlimsollError(Exception):
    """A request failed."""

    def __init__(self, code: str, message: str, status: int | None = None) -> None:
        super().__init__(code, message, status)
        self.code = code
        """The broker's code, or CONNECTION_FAILED, TLS_FAILED, UNEXPECTED_RESPONSE, JOB_FAILED, RESULT_TIMEOUT or RESULT_NOT_KEPT."""
        self.message = message
        self.status = status
        """The HTTP status, if there was a response."""
        self.outcome_unknown = False
        """Whether one of the tries may have taken effect."""
        self.key: str | None = None
        """The idempotency key of a failed publish, or the name of a group. Use it to publish again."""
        self.retry_after_ms: float | None = None
        self.request_id: str | None = None
        self.details: dict[str, Any] = {}
        self.results: list[Any] | None = None
        """After a bulk publish, the result or the PlimsollError of each message."""

    def __str__(self) -> str:
        text = self.message if self.message.startswith(self.code) else f"{self.code}: {self.message}"
        return f"{text} (the request may have taken effect)" if self.outcome_unknown else text


class MessagesDeleted(PlimsollError):
    """A tail or a replay has asked for messages that the topic no longer has."""

    @property
    def first_id(self) -> str:
        """The position from which you can go on."""
        return str(self.details["first_id"])


def copied(error: PlimsollError) -> PlimsollError:
    """Each caller whose message was in a failed request gets an error of its own."""
    own = copy.copy(error)
    own.__cause__ = error.__cause__
    return own


class RetryLater(Exception):
    """A handler raises this to have its message again after `ms`, at most 15 days. That uses an attempt."""

    def __init__(self, ms: Duration, reason: str = "") -> None:
        super().__init__(ms, reason)
        self.ms = math.ceil(min(max(milliseconds(ms, "ms"), 0), 1_296_000_000))
        self.reason = reason

    def __str__(self) -> str:
        return self.reason or f"retry in {self.ms} ms"


class Reject(Exception):
    """A handler raises this to make its message dead at once, without further attempts."""


class Hold(Exception):
    """A handler raises this after a 429. Its message goes back without losing an attempt.

    The message's throttle buckets, or its whole queue, deliver nothing for `ms`: at least 1, and at most a day.
    """

    def __init__(self, ms: Duration, scope: Literal["key", "queue"] = "key") -> None:
        if scope not in ("key", "queue"):
            raise ValueError('the scope of a hold must be "key" or "queue"')
        super().__init__(ms, scope)
        self.ms = math.ceil(min(max(milliseconds(ms, "ms"), 1), 86_400_000))
        self.scope = scope


class Postponed(Hold):
    """What a job publishes has no room yet. Only that job waits."""


def unwrapped(error: BaseException) -> BaseException:
    """A task group wraps what its tasks raise. If they were all put off, so is the job."""
    if sys.version_info >= (3, 11) and isinstance(error, builtins.BaseExceptionGroup):
        inner = [unwrapped(one) for one in error.exceptions]
        if all(isinstance(one, Postponed) for one in inner):
            return inner[0]
    return error
