"""The parent's side of a worker with processes: starts the children, hands them jobs, and replaces them.

A child is a new interpreter, because a fork would inherit the locks and connections of the parent's threads.
"""

import asyncio
import marshal
import os
import signal
import socket
import subprocess
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from ._handler import ACK, GIVE_BACK, Settlement
from ._io import io_loop, resolve, spawn
from ._kill import kill_all, kill_programs
from ._message import Message
from ._places import Places
from ._process import now_ms
from ._waits import warn

LENGTH_BYTES = 4
RESTART_MS = 1_000
START_SECONDS = 300
FAILED_STARTS_MAX = 3
# For exit handlers, such as those that send traces.
EXIT_MS = 5_000
# They interrupt a child's job. Applications rarely use real-time signals, but some systems have none.
_SPARE = getattr(signal, "SIGRTMAX", None) or getattr(signal, "SIGUSR2", 0)
TIMEOUT_SIGNAL, CANCEL_SIGNAL = _SPARE - 1, _SPARE


class CannotStart(Exception):
    pass


class Command(NamedTuple):
    words: Sequence[str]
    directory: str
    environment: dict[str, str]
    kill_after_ms: float
    """How long an interrupted job may clean up."""


def frame(value: Any) -> bytes:
    data = marshal.dumps(value)
    return len(data).to_bytes(LENGTH_BYTES, "big") + data


def describe_exit(code: int) -> str:
    names = {one.value: one.name for one in signal.Signals}
    return f"exited with code {code}" if code >= 0 else f"died of {names.get(-code, f'signal {-code}')}"


class Child(asyncio.Protocol):
    """One process. Its first frame says that it is ready.

    Each further one settles a job, has its progress as text, says as a bool that a wait for room begins or ends, or offers
    the job's place as None.
    """

    def __init__(self, on_free: Callable[["Child"], None]) -> None:
        self.jobs = 0
        self.is_ready = self.is_retired = False
        self.started: asyncio.Future[None] = io_loop().create_future()
        self.ending: asyncio.Future[None] = io_loop().create_future()
        self._on_free, self._received = on_free, bytearray()
        self._job: asyncio.Future[Settlement] | None = None
        self._verdict: Settlement | None = None
        self._kill_ms: float | None = None

    async def start(self, command: Command, stopping: int) -> None:
        """The child learns of a stop and of its parent's death when the other ends of `stopping` and of its lifeline close."""
        self._kill_after_ms = command.kill_after_ms
        ours, theirs = socket.socketpair()
        lifeline, self._lifeline = os.pipe()
        try:
            passed = theirs.fileno(), stopping, lifeline
            # In a session of its own, so that the programs which a job starts are killed with it.
            self._process = subprocess.Popen(
                [*command.words, *map(str, passed)],
                cwd=command.directory,
                env=command.environment,
                stdin=subprocess.DEVNULL,
                pass_fds=passed,
                start_new_session=True,
            )
        except OSError:
            ours.close()
            os.close(self._lifeline)
            raise
        finally:
            theirs.close()
            os.close(lifeline)
        await io_loop().create_unix_connection(lambda: self, sock=ours)

    def run(
        self,
        message: Message,
        receipt: str,
        failure: str | None,
        on_progress: Callable[[str], None],
        on_wait: Callable[[bool], None],
        on_offer: Callable[[], None],
    ) -> "asyncio.Future[Settlement]":
        job: asyncio.Future[Settlement] = io_loop().create_future()
        if self.ending.done():
            job.set_result(GIVE_BACK)
        else:
            self._job, self._on_progress, self._on_wait, self._on_offer, self.jobs = job, on_progress, on_wait, on_offer, self.jobs + 1
            self._state = message.lease_lost
            fields = {name: value for name, value in vars(message).items() if name != "lease_lost"}
            self._transport.write(frame((receipt, fields, failure)))
        return job

    def ask_to_give_way(self) -> None:
        self._transport.write(frame(None))

    def kill(self, verdict: Settlement) -> None:
        """Its job is settled so when the process is gone."""
        self._verdict, self._kill_ms = self._verdict or verdict, now_ms()
        self._end()

    def interrupt(self, verdict: Settlement, number: int) -> None:
        """As `kill`, but first the job gets this signal, and time to clean up. No further job runs in the process."""
        if self._job and not self._verdict:
            self._verdict, self._kill_ms = verdict, now_ms() + self._kill_after_ms
            io_loop().call_later(self._kill_after_ms / 1_000, self._end)
            self._process.send_signal(number)

    def retire(self) -> None:
        self.is_retired = True
        self._end()

    def resident_bytes(self) -> int:
        with suppress(OSError), open(f"/proc/{self._process.pid}/statm") as pages:
            return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
        return 0

    async def wait(self) -> str:
        """Returns how the process has ended."""
        # A process that C code has forked may keep the socket open.
        while not self.ending.done() and self._process.poll() is None:
            await asyncio.wait([self.ending], timeout=1)
        self._end()
        self._transport.abort()
        end_ms = now_ms() + (0 if self.is_retired and not self.is_ready else EXIT_MS)
        while self._process.poll() is None and now_ms() < (self._kill_ms or end_ms):
            await asyncio.sleep(0.005)
        kill_all(self._process.pid)
        while (code := self._process.poll()) is None:
            await asyncio.sleep(0.005)
        os.close(self._lifeline)
        how = describe_exit(code)
        if not self._verdict and not self.is_retired:
            warn(f"worker process {self._process.pid} {how}")
        if self._job:
            resolve(self._job, self._verdict or Settlement("nack", {"error": f"the worker process {how}"}))
        return how

    def connection_made(self, transport: Any) -> None:
        self._transport: asyncio.Transport = transport

    def connection_lost(self, _error: Exception | None) -> None:
        self._end()

    def data_received(self, data: bytes) -> None:
        self._received += data
        received = self._received
        while not self.ending.done() and len(received) >= (end := LENGTH_BYTES + int.from_bytes(received[:LENGTH_BYTES], "big")):
            report = marshal.loads(received[LENGTH_BYTES:end])
            del received[:end]
            if isinstance(report, str):
                self._on_progress(report)
            elif isinstance(report, bool):
                self._on_wait(report)
            elif report is None:
                self._on_offer()
            else:
                self._settle(*report)

    def _settle(self, fields: tuple[Any, ...] | None, is_spent: bool, is_skipped: bool) -> None:
        if self._verdict:
            # The trace shows where the job was at its timeout.
            if fields and (trace := fields[1].get("trace")):
                self._verdict = Settlement("nack", {**self._verdict.fields, "trace": trace})
            kill_programs(self._process.pid)
            return self._end()
        if self._job:
            vars(self._state)["is_skipped"] = is_skipped
            resolve(self._job, Settlement(*fields) if fields else ACK)
        self._job, self.is_ready = None, True
        resolve(self.started, None)
        if is_spent:
            self.retire()
        self._on_free(self)

    def _end(self) -> None:
        resolve(self.started, None)
        resolve(self.ending, None)


class Children:
    """The processes of one run. All its queues share them."""

    def __init__(self, command: Command, count: int, max_jobs: int | None, max_bytes: float | None) -> None:
        self._command, self._count, self._max_jobs, self._max_bytes = command, count, max_jobs, max_bytes
        self.places = Places(count, lambda: sum(child.is_ready and not child.ending.done() for child in self._all))
        self._all: set[Child] = set()
        self._idle: list[Child] = []
        self._waiting: deque[asyncio.Future[Child | None]] = deque()
        self._keepers: list[asyncio.Task[None]] = []
        self._starting = asyncio.Semaphore(os.cpu_count() or 1)
        self._stopping, self._until_stop = os.pipe()
        self._is_stopped = False

    async def start(self, on_failure: Callable[[BaseException], None]) -> None:
        """Returns when one is ready, or at a stop."""
        self._keepers = [spawn(self._keep_one(on_failure)) for _ in range(self._count)]
        if child := await self.take():
            self.offer(child)

    async def take(self) -> Child | None:
        """After a stop nobody waits for one."""
        if self._idle or self._is_stopped:
            return self._idle.pop() if self._idle else None
        self._waiting.append(io_loop().create_future())
        return await self._waiting[-1]

    def offer(self, child: Child) -> None:
        if child.jobs == self._max_jobs:
            child.retire()
        elif self._max_bytes and child.jobs and (size := child.resident_bytes()) > self._max_bytes:
            warn(f"a worker process is replaced, because it has {size >> 20} MiB")
            child.retire()
        if child.ending.done():
            return
        if self._waiting:
            resolve(self._waiting.popleft(), child)
        else:
            self._idle.append(child)
        if not child.jobs:
            self.places.dispatch()

    def stop(self) -> None:
        if not self._is_stopped:
            self._is_stopped = True
            os.close(self._until_stop)
            self.places.open()
        while self._waiting:
            resolve(self._waiting.pop(), None)

    async def close(self) -> None:
        self.stop()
        for child in self._all:
            child.retire()
        if self._keepers:
            await asyncio.wait(self._keepers, timeout=EXIT_MS / 1_000 + 1)
        os.close(self._stopping)

    async def _keep_one(self, on_failure: Callable[[BaseException], None]) -> None:
        failed_starts = 0
        while not self._is_stopped:
            child, begun_ms = Child(self.offer), now_ms()
            self._all.add(child)
            try:
                async with self._starting:
                    if self._is_stopped:
                        return
                    await child.start(self._command, self._stopping)
                    await asyncio.wait([child.started], timeout=START_SECONDS)
                if not child.started.done():
                    child.kill(GIVE_BACK)
                how = await child.wait()
            except OSError as error:
                how = f"failed with {error}"
            self._all.remove(child)
            with suppress(ValueError):
                self._idle.remove(child)
            failed_starts = 0 if child.is_ready or self._is_stopped else failed_starts + 1
            if failed_starts == FAILED_STARTS_MAX:
                return on_failure(CannotStart(f"a worker process did not start in {FAILED_STARTS_MAX} tries; the last {how}"))
            if not child.is_retired and not self._is_stopped:
                await asyncio.sleep((begun_ms + RESTART_MS - now_ms()) / 1_000)
