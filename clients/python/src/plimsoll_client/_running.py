"""Finds the job that makes a group. A job's own threads lack its context, unless the job has passed that on."""

import functools
import threading

from ._io import write_warning
from ._message import Message, handled

NO_CONTEXT = "a thread without a job's context makes a group, which a retry would double; in a job, use contextvars.copy_context().run"


class Running:
    """The jobs of this process."""

    def __init__(self) -> None:
        self.all: set[int] = set()
        self.only: Message | None = None
        """In a worker's child."""
        self.is_command = False
        """The process serves no requests, so its threads work for jobs."""

    def parent(self) -> Message | None:
        if message := handled.get(None) or self.only:
            return message
        if self.is_command:
            raise RuntimeError(NO_CONTEXT)
        if self.all and threading.current_thread() is not threading.main_thread():
            _warn_once()
        return None


running = Running()


@functools.cache
def _warn_once() -> None:
    write_warning(NO_CONTEXT)
