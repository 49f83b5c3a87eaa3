"""A message as a handler gets it."""

import base64
import json
import threading
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, TypedDict


class DeadLetter(TypedDict):
    """Where and why a message died before it came to a dead-letter queue."""

    queue: str
    id: str
    reason: str
    attempts: int
    error: str | None


class Event(threading.Event):
    """Lets a message be pickled for a process pool. The copy keeps the state that it had then."""

    def __init__(self, stopping: threading.Event | None = None) -> None:
        super().__init__()
        if stopping:
            self._stopping = stopping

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

    @property
    def stopping(self) -> threading.Event:
        """Set when the worker has been asked to stop."""
        # Programs turn `vars(message)` into JSON, and know only of one event that they must leave out.
        beside: dict[str, threading.Event] = vars(self.lease_lost)
        return beside.get("_stopping") or beside.setdefault("_stopping", Event())

    def text(self) -> str:
        """Decodes the payload as UTF-8."""
        return self.payload.decode()

    def json(self) -> Any:
        """Parses the payload as JSON."""
        return json.loads(self.payload)


handled: ContextVar[Message] = ContextVar("plimsoll_message")


def current_message() -> Message:
    """The message that the calling handler or job is working on. Raises LookupError outside of a worker."""
    return handled.get()


def read_message(delivery: dict[str, Any], queue: str, stopping: Event) -> Message:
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
        lease_lost=Event(stopping),
    )
