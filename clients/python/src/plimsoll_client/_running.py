"""Finds the job that makes a group. A job's threads lack its context unless it has passed that on, and its processes always do."""

import functools
import os
import sys
import threading
import traceback
from typing import Any, Literal

from ._io import write_warning
from ._message import Message, handled

NO_CONTEXT = "a thread without a job's context makes a group, which a retry would double; in a job, use contextvars.copy_context().run"
OTHER_PROCESS = "a subprocess makes a group, which a job's retry would double; return the items to the job, and enqueue them there"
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
        self._forked: dict[int, Any] = {}
        """For each job that has forked: a byte that its forks see, which is set at its end."""

    def note_fork(self) -> None:
        if (key := id(handled.get(None))) in self.all:
            # Not every host has it.
            import mmap

            self._forked.setdefault(key, mmap.mmap(-1, 1))

    def end(self, message: Message) -> None:
        self.all.discard(id(message))
        if has_ended := self._forked.pop(id(message), None):
            has_ended[0] = 1

    def mark_process(self, kind: Literal["command", "embedded"]) -> None:
        if self._pid != os.getpid():
            self._pid, os.environ[VARIABLE] = os.getpid(), kind

    def parent(self) -> Message | None:
        # A fork has the context of the job that made its pool, which may since serve others.
        if self._pid != os.getpid() and (VARIABLE in os.environ or _is_in_pool()):
            pools = sys.modules.get("multiprocessing")
            has_ended = self._forked.get(id(handled.get(None)), b"1")
            if not has_ended[0] or (os.environ.get(VARIABLE) == "command" and pools and pools.parent_process()):
                raise RuntimeError(OTHER_PROCESS)
            _warn_once(OTHER_PROCESS)
            return None
        if message := handled.get(None) or self.only:
            return message
        if self.is_command:
            raise RuntimeError(NO_CONTEXT)
        if self.all and threading.current_thread() is not threading.main_thread():
            _warn_once(NO_CONTEXT)
        return None


running = Running()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=running.note_fork)
_warn_once = functools.cache(write_warning)


def _is_in_pool() -> bool:
    """It may be older than the worker. Web servers use `multiprocessing` too, but not its pools."""
    modules = (frame.f_globals.get("__name__") for frame, _ in traceback.walk_stack(sys._getframe()))
    return any(name in ("concurrent.futures.process", "multiprocessing.pool") for name in modules)
