"""A message as a handler gets it."""

import base64
import json
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, ClassVar, TypedDict

from ._io import write_warning
from ._values import to_json

PROGRESS_MAX = 256
COUNTS_HEADER = "plimsoll-group-counts"


class DeadLetter(TypedDict):
    """Where and why a message died before it came to a dead-letter queue."""

    queue: str
    id: str
    reason: str
    attempts: int
    error: str | None


class GroupCounts(TypedDict):
    """How the members of a group had ended when its last step was released."""

    acked: int
    failed: int
    open: int


class Event(threading.Event):
    """Lets a message be pickled for a process pool. The copy keeps the state that it had then.

    A message's `lease_lost` also carries what else changes during an attempt.
    """

    is_cancelled = has_warned = False
    is_skipped = False
    """The hooks of `around_job` have not called the handler."""
    progress: str | None = None
    """The latest, as JSON."""
    on_progress: Callable[[], None] | None = None
    source: object = None
    """The queue, with the worker's own broker and token."""
    job: object = None
    """A RunningJob, until the handler has ended."""

    def __init__(self, stopping: threading.Event | None = None) -> None:
        super().__init__()
        self.pid = os.getpid()
        if stopping:
            self._stopping = stopping

    def report(self, progress: str) -> None:
        self.progress = progress
        if self.on_progress:
            self.on_progress()

    def __reduce__(self) -> tuple[Any, ...]:
        return Event, (vars(self).get("_stopping"),), self.is_set()

    def __setstate__(self, is_set: bool) -> None:
        if is_set:
            self.set()


@dataclass(frozen=True)
class Message:
    """One delivery of a message. Most fields have defaults, so that you can make one to test a handler."""

    id: str
    payload: bytes
    attempts: int = 1
    """The number of deliveries, including this one."""
    headers: dict[str, str] = field(default_factory=dict)
    content_type: str | None = None
    correlation_id: str | None = None
    priority: int = 4
    fairness_key: str | None = None
    published_ms: int = 0
    dead_letter: DeadLetter | None = None
    lease_lost: threading.Event = field(default_factory=Event, repr=False, compare=False)
    """Set when the lease is no longer extended, or the handler has timed out. Another worker may get the message."""
    attributes: dict[str, str] = field(default_factory=dict)
    """What the queue's script computed."""
    queue: str = field(default="", compare=False)
    group: GroupCounts | None = None
    """Only for the last step of a group."""
    first_id: str | None = None
    """`id:queue:published_ms`, for a job that has come back from a dead-letter queue."""

    @property
    def cancelled(self) -> bool:
        """Whether somebody has cancelled the message while it ran. `lease_lost` is set then too."""
        return isinstance(self.lease_lost, Event) and self.lease_lost.is_cancelled

    @property
    def stopping(self) -> threading.Event:
        """Set when the worker has been asked to stop."""
        # Programs turn `vars(message)` into JSON, and know only of one event that they must leave out.
        beside: dict[str, threading.Event] = vars(self.lease_lost)
        return beside.get("_stopping") or beside.setdefault("_stopping", Event())

    def progress(self, value: object) -> None:
        """Shows how far the handler is, and never blocks. What is not JSON of at most 256 bytes is logged and dropped."""
        if not isinstance(state := self.lease_lost, Event):
            return
        try:
            if (size := len((text := to_json(value)).encode())) > PROGRESS_MAX:
                raise ValueError(f"it has {size} bytes, and at most {PROGRESS_MAX} are allowed")
        except (TypeError, ValueError) as error:
            if not state.has_warned:
                state.has_warned = True
                write_warning(f"the progress of message {self.id} is dropped: {error}")
        else:
            state.report(text)

    def text(self) -> str:
        """Decodes the payload as UTF-8."""
        return self.payload.decode()

    def json(self) -> Any:
        """Parses the payload as JSON."""
        return json.loads(self.payload)


handled: ContextVar[Message] = ContextVar("plimsoll_message")
# It stands in while a job is called as a plain function. Only `current_message` sees it, so the job's publishes are ordinary ones.
_stand_in: ContextVar[Message | None] = ContextVar("plimsoll_stand_in", default=None)


class Running:
    only: ClassVar[Message | None] = None
    """The job of a worker's child, which all its threads work for."""

    @classmethod
    def message(cls) -> Message | None:
        message = handled.get(None) or cls.only
        # A fork has the context of the job that made its pool, which may since serve others.
        return message if message and vars(message.lease_lost).get("pid") == os.getpid() else None


def current_message() -> Message:
    """The message that the calling handler or job is working on. Raises LookupError outside of one."""
    if not (message := handled.get(None) or _stand_in.get()):
        raise LookupError("no job or handler is running here")
    return message


@contextmanager
def standing_in(message: Message) -> Iterator[None]:
    token = _stand_in.set(message)
    try:
        yield
    finally:
        _stand_in.reset(token)


def read_message(delivery: dict[str, Any], queue: str, lease_lost: Event) -> Message:
    return Message(
        id=delivery["id"],
        payload=delivery["payload"].encode() if "payload" in delivery else base64.b64decode(delivery["payload_base64"]),
        attempts=delivery.get("attempts") or 0,
        headers=delivery["headers"],
        content_type=delivery["content_type"],
        correlation_id=delivery["correlation_id"],
        priority=delivery["priority"],
        fairness_key=delivery.get("fairness_key"),
        published_ms=delivery["published_ms"],
        attributes=delivery.get("attributes", {}),
        dead_letter=delivery.get("dead_letter"),
        queue=queue,
        group=_take_counts(delivery["headers"]),
        first_id=delivery["headers"].pop("plimsoll-first-id", None),
        lease_lost=lease_lost,
    )


def _take_counts(headers: dict[str, str]) -> GroupCounts | None:
    """Removes them, because a job may pass its headers on to the next one."""
    if text := headers.pop(COUNTS_HEADER, None):
        # A message that was stored before 0.3.0 may have anything there.
        with suppress(Exception):
            counts = json.loads(text)
            return GroupCounts(acked=int(counts["acked"]), failed=int(counts["failed"]), open=int(counts["open"]))
    return None
