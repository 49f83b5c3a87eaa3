"""Publish jobs to a Plimsoll broker, and run workers."""

from ._client import Client, Published, Queue
from ._errors import PlimsollError, Reject
from ._message import DeadLetter, Message
from ._worker import Worker

__all__ = ["Client", "DeadLetter", "Message", "PlimsollError", "Published", "Queue", "Reject", "Worker"]
