"""The clock, and the state that a forked child must not share with its parent."""

import os
import socket
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Generic, TypeVar

T = TypeVar("T")

# Tools that freeze the clock replace time.monotonic, also in the globals of other modules.
if hasattr(time, "clock_gettime"):
    _clock: tuple[Callable[..., float], tuple[int, ...]] = time.clock_gettime, (time.CLOCK_MONOTONIC,)
else:
    _clock = time.monotonic, ()


def now_ms() -> float:
    return _clock[0](*_clock[1]) * 1_000


class Process:
    def __init__(self) -> None:
        self.sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()


_processes: dict[int, Process] = {}


def process() -> Process:
    """Goes by the process id, because a host such as uWSGI forks without calling Python's hooks."""
    if (pid := os.getpid()) not in _processes:
        _forget_parent(pid)
        _processes.setdefault(pid, Process())
    return _processes[pid]


def _forget_parent(own_pid: int | None = None) -> None:
    for pid in list(_processes):
        if pid != own_pid and (parent := _processes.pop(pid, None)):
            # An open copy of a stream would go on taking messages after the parent's death.
            for copy in list(parent.sockets):
                with suppress(OSError):
                    copy.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_parent)


class PerProcess(Generic[T]):
    """State that a forked child makes anew. It keeps the parent's, whose destructors would act on the parent's selector."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made: dict[Process, T] = {}

    def get(self) -> T:
        try:
            return self._made[_processes[os.getpid()]]
        except KeyError:
            return self._made.setdefault(process(), self._make())
