"""The program of a worker's child process, which runs one job at a time. `_children` is the other side."""

import asyncio
import contextvars
import faulthandler
import fcntl
import json
import marshal
import os
import selectors
import signal
import sys
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Any, BinaryIO

from . import _log
from ._children import CANCEL_SIGNAL, LENGTH_BYTES, TIMEOUT_SIGNAL, frame
from ._command import load
from ._consumer import Plan
from ._follow_ups import RunningJob
from ._handler import ACK, Awaiting, Interrupted, Settlement, awaited, call_in_thread, failed, succeeded
from ._io import logger
from ._life import failure_route, worker_hooks
from ._message import Event, Message, Running
from ._signals import ignore_signals

PROGRESS_SECONDS = 0.1


class Reports:
    """Writes to the parent. A thread sends the progress, so that a job never waits for that."""

    def __init__(self, writer: BinaryIO) -> None:
        self._writer, self._writing, self._changed = writer, threading.Lock(), threading.Event()
        self._job: Event | None = None
        threading.Thread(target=self._send_progress, name="plimsoll-progress", daemon=True).start()

    def begin(self, job: Event, receipt: str, queues: Collection[str]) -> Event:
        job.job = RunningJob(receipt, queues, lambda begins: self._send(job, begins), lambda: self._offer_place(job))
        self._job, job.on_progress = job, lambda: None if self._changed.is_set() else self._changed.set()
        return job

    def end(self, done: Settlement) -> None:
        fields = None if done is ACK else (done.verb, done.fields, done.result, done.unfit_result)
        with self._writing:
            if self._job:
                self._job.job = None
            is_skipped, self._job = bool(self._job and self._job.is_skipped), None
            self._write((fields, bool(done.exit or done.broken_pool), is_skipped))

    def _offer_place(self, job: Event) -> bool:
        """During a job the parent writes only to take an offer."""
        self._send(job, None)
        with selectors.DefaultSelector() as selector:
            selector.register(self._writer, selectors.EVENT_READ)
            return bool(selector.select(0))

    def _send(self, job: Event, report: bool | None) -> None:
        with self._writing, suppress(OSError):
            if job is self._job:
                self._write(report)

    def _send_progress(self) -> None:
        while self._changed.wait():
            self._changed.clear()
            with self._writing, suppress(OSError):
                if self._job and self._job.progress:
                    self._write(self._job.progress)
            time.sleep(PROGRESS_SECONDS)

    def _write(self, report: object) -> None:
        self._writer.write(frame(report))
        self._writer.flush()


def main() -> None:
    modules, queues, log_format, log_level = json.loads(sys.argv[1])
    channel, until_stop, lifeline = map(int, sys.argv[2:])
    stopping = Event()
    ignore_signals()
    for descriptor in (channel, until_stop, lifeline):
        os.set_inheritable(descriptor, False)
    _die_with_parent(lifeline)
    _at_close(until_stop, stopping.set)
    faulthandler.enable(all_threads=False)
    plans = {registry.queue.name: registry.plan({}) for registry in load(modules, queues)}
    _log.set_up(log_format, log_level)
    clients = [plan.queue._client for plan in plans.values()]
    # One loop for all jobs and hooks, because their pools of connections belong to it.
    loop = asyncio.new_event_loop() if any(client._is_async for client in clients) else None
    # A hook's error goes through the log, which escapes its text.
    sys.excepthook = lambda _kind, error, _trace: logger().error("the worker process has failed", exc_info=error)
    with worker_hooks(clients, lambda value: loop and loop.run_until_complete(awaited(value))), suppress(ConnectionError):
        # The modules and hooks may have set handlers of their own.
        ignore_signals()
        _serve(channel, plans, stopping, Runner(loop))


def _die_with_parent(lifeline: int) -> None:
    # Linux then kills the whole group when the pipe closes, even while C code holds the GIL.
    with suppress(AttributeError, OSError):
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    _at_close(lifeline, lambda: os.killpg(os.getpid(), signal.SIGKILL))


def _at_close(pipe: int, function: Callable[[], object]) -> None:
    threading.Thread(target=lambda: os.read(pipe, 1) or function(), name="plimsoll-parent", daemon=True).start()


def _serve(channel: int, plans: dict[str, Plan], stopping: Event, runner: "Runner") -> None:
    done, pid = ACK, os.getpid()
    with open(channel, "rb", closefd=False) as reader, open(channel, "wb") as writer:
        reports = Reports(writer)
        # A job's fork may come back here.
        while os.getpid() == pid:
            reports.end(done)
            order = None
            # A request to give way stays unread until its job has ended.
            while not order:
                if not (length := int.from_bytes(reader.read(LENGTH_BYTES), "big")):
                    return
                order = marshal.loads(reader.read(length))
            receipt, fields, failure = order
            Running.only = message = Message(**fields, lease_lost=reports.begin(Event(stopping), receipt, plans))
            done = contextvars.copy_context().run(runner.run, plans[message.queue], message, failure)
            Running.only = None
            # A later job may get this process killed.
            with suppress(Exception):
                sys.stdout.flush()
    os._exit(0)


class Runner:
    """Runs jobs on the main thread, where the parent's signal can interrupt them."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        self._loop = loop
        self._task: asyncio.Task[Any] | None = None
        self._message: Message | None = None
        self._early_signal = 0
        for number in (TIMEOUT_SIGNAL, CANCEL_SIGNAL):
            signal.signal(number, self._interrupt)

    def run(self, plan: Plan, message: Message, failure: str | None) -> Settlement:
        route, client = plan.route(message), plan.queue._client
        route = route if failure is None else failure_route(route, client, failure)
        try:
            try:
                self._message = message
                if self._early_signal:
                    self._interrupt(self._early_signal, None)
                outcome = call_in_thread(route, message, client._is_async)
                if not isinstance(outcome, Awaiting):
                    return outcome
                assert self._loop
                self._task = self._loop.create_task(awaited(outcome.value))
                return succeeded(self._loop.run_until_complete(self._task))
            finally:
                self._message = self._task = None
        except BaseException as error:
            return failed(error, message)

    def _interrupt(self, number: int, _frame: object) -> None:
        if not self._message:
            # The signal may overtake its job. The parent sends no job after it.
            self._early_signal = number
            return
        vars(self._message.lease_lost)["is_cancelled"] = number == CANCEL_SIGNAL
        self._message.lease_lost.set()
        if not self._task:
            raise Interrupted("the job is cancelled" if number == CANCEL_SIGNAL else "the job has timed out")
        self._task.get_loop().call_soon_threadsafe(self._task.cancel)


if __name__ == "__main__":
    main()
