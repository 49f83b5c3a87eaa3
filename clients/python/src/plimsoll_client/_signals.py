"""Stops all workers of the process at SIGTERM or SIGINT, and passes the signal on to the program's own handler."""

import functools
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from ._io import IoLoop
from ._process import now_ms

NUMBERS = (signal.SIGTERM, signal.SIGINT)
# A stop can arrive twice: at the whole process group, and again through a launcher such as `timeout`.
ECHO_SECONDS = 1.0
# An idle worker stops so fast that the echo would meet the program's own handlers.
LINGER_SECONDS = 0.25

_stops: list[tuple[Callable[[], None], IoLoop]] = []
_previous: dict[int, Any] = {}
_exits: list[BaseException] = []
_runs_in_main_thread = 0
_first_signal: float | None = None
_forking = threading.local()


@contextmanager
def stopping_on_signals(stop: Callable[[], None], io: IoLoop) -> Iterator[None]:
    """Only the main thread can install handlers. While it runs a worker, the workers of other threads stop too."""
    global _runs_in_main_thread
    is_main = threading.current_thread() is threading.main_thread()
    _stops.append((stop, io))
    if is_main:
        _runs_in_main_thread += 1
        if _runs_in_main_thread == 1:
            for number in NUMBERS:
                # Python can neither call nor restore the handler of a host that is written in C.
                if (previous := signal.getsignal(number)) is not None:
                    _previous[number] = previous
                    signal.signal(number, functools.partial(_handle, previous))
    try:
        if _first_signal is not None:
            stop()
        yield
    finally:
        if (stop, io) in _stops:
            _stops.remove((stop, io))
            _runs_in_main_thread -= is_main
            if is_main and not _runs_in_main_thread:
                exits = _exits.copy()
                _restore()
                if exits:
                    raise exits[0]


def ignore_signals() -> None:
    """For a worker's child process. Unlike SIG_IGN, this does not pass to the programs that a job starts or forks."""
    for number in NUMBERS:
        _previous[number] = signal.SIG_DFL
        signal.signal(number, functools.partial(_handle, lambda *_: None))
        signal.siginterrupt(number, False)


def is_signalled() -> bool:
    return _first_signal is not None


def linger_seconds() -> float:
    return 0 if _first_signal is None else max(_first_signal + LINGER_SECONDS - now_ms() / 1_000, 0)


def _handle(previous: Any, number: int, frame: object) -> None:
    # Python's own handlers for Control-C would interrupt the jobs.
    is_pythons = previous is signal.default_int_handler or getattr(getattr(previous, "func", None), "__module__", "") == "asyncio.runners"
    if not _previous:
        # A host that began after the worker has kept this handler beyond the worker's end.
        if callable(previous):
            previous(number, frame)
        elif _is_installed(number):
            signal.signal(number, previous)
            signal.raise_signal(number)
    elif is_pythons or not callable(previous):
        _on_signal(number, frame)
    elif _first_signal is not None and now_ms() / 1_000 - _first_signal >= ECHO_SECONDS:
        previous(number, frame)
    else:
        _on_signal(number, frame)
        try:
            previous(number, frame)
        except (SystemExit, KeyboardInterrupt) as exit:
            # Now it would end an event loop in the middle of its jobs.
            _exits.append(exit)


def _is_installed(number: int) -> bool:
    return getattr(signal.getsignal(number), "func", None) is _handle


def _on_signal(number: int, _frame: object) -> None:
    global _first_signal
    if _first_signal is None:
        _first_signal = now_ms() / 1_000
        for stop, io in _stops[:1]:
            io.mailbox.post(_announce, stop, io)
        for stop, _ in list(_stops):
            stop()
    elif now_ms() / 1_000 - _first_signal >= ECHO_SECONDS:
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        # Process 1 of a container ignores a signal that has no handler.
        os._exit(128 + number)


def _announce(stop: Callable[[], None], io: IoLoop) -> None:
    """In one step, so that the line is true when it is written, and the thread has not ended before."""
    stop()
    io.warn("stopping after the messages in progress; a second signal stops at once")


def _restore() -> None:
    global _first_signal
    while _previous:
        number, handler = _previous.popitem()
        if _is_installed(number):
            signal.signal(number, handler)
    _first_signal = None
    _exits.clear()


def _before_fork() -> None:
    # A signal that reached the child before its handlers are restored would be lost.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, NUMBERS) if _previous else None


def _after_fork() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    global _runs_in_main_thread
    _stops.clear()
    _runs_in_main_thread = 0
    _restore()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
