"""Publish jobs to a Plimsoll broker, and run workers."""

from ._client import Client, Published, Queue
from ._errors import Hold, PlimsollError, Reject
from ._message import DeadLetter, Message
from ._throttle import Limit, Throttle
from ._worker import Worker

__all__ = [
    "Client",
    "DeadLetter",
    "Hold",
    "Limit",
    "Message",
    "PlimsollError",
    "Published",
    "Queue",
    "Reject",
    "Throttle",
    "Worker",
]
