"""Finds the job that makes a group. A job's threads lack its context unless it has passed that on, and its processes always do."""

import functools
import os
import sys
import threading
from typing import Literal

from ._io import write_warning
from ._message import Message, handled

NO_CONTEXT = "a thread without a job's context makes a group, which a retry would double; in a job, use contextvars.copy_context().run"
OTHER_PROCESS = "a worker's subprocess makes a group, which a retry would double; return the items to the job, and enqueue them there"
# For the processes that a worker starts: whether it is the command. A broker would take PLIMSOLL_* for a setting.
VARIABLE = "_PLIMSOLL_WORKER"


class Running:
    """The jobs of this process."""

    def __init__(self) -> None:
        self.all: set[int] = set()
        self.only: Message | None = None
        """In a worker's child."""
        self.is_command = False
        """The process serves no requests, so its threads work for jobs."""
        self._pid = 0

    def mark_process(self, kind: Literal["command", "embedded"]) -> None:
        if self._pid != os.getpid():
            self._pid, os.environ[VARIABLE] = os.getpid(), kind

    def parent(self) -> Message | None:
        message = handled.get(None) or self.only
        if self._pid != os.getpid() and (kind := os.environ.get(VARIABLE)):
            # A fork has the job that made its pool, which may since serve others.
            pools = sys.modules.get("multiprocessing")
            if message or (kind == "command" and pools and pools.parent_process()):
                raise RuntimeError(OTHER_PROCESS)
            _warn_once(OTHER_PROCESS)
        elif not message and self.is_command:
            raise RuntimeError(NO_CONTEXT)
        elif not message and self.all and threading.current_thread() is not threading.main_thread():
            _warn_once(NO_CONTEXT)
        return message


running = Running()
_warn_once = functools.cache(write_warning)
