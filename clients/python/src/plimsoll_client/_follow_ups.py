"""A running job's publishes. With its receipt they may use room that others may not, and without any room they wait."""

from collections.abc import Callable, Collection, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, TypeGuard, TypeVar
from urllib.parse import SplitResult, quote

from ._errors import PlimsollError
from ._message import Message, Running, handled
from ._places import Places
from ._process import now_ms
from ._retry import Retry

# So long after a refusal, jobs show their receipts with the first try.
SHOW_MS = 5_000
# Room may come at any time, and `explain` names only the jobs that have asked lately.
PAUSE_MAX_MS = 1_000

# While this is set, a blocking call makes a single try, and does not count as a job's.
is_hurried = ContextVar("plimsoll_is_hurried", default=False)

A = TypeVar("A")
T = TypeVar("T")


@dataclass(eq=False, slots=True)
class RunningJob:
    """A message has one while its handler runs."""

    receipt: str
    served: Collection[str]
    """The queues of its worker."""
    on_wait: Callable[[bool], None]
    """For any thread: one of its publishes has begun or ceased to wait."""
    offer_place: Callable[[], bool]
    """For any thread. Returns whether the worker has taken an earlier offer."""
    may_start_again: bool = True
    gives_way: bool = False


def lacks_room(outcome: object) -> TypeGuard[PlimsollError]:
    return isinstance(outcome, PlimsollError) and outcome.code in ("ERR_LIMITED", "QUEUE_FULL")


def publishing_job(urls: frozenset[SplitResult]) -> tuple[Message, RunningJob] | None:
    """The caller's job, if that came from the broker with these addresses."""
    if is_hurried.get() or not (message := Running.message()):
        return None
    state = vars(message.lease_lost)
    job, source = state.get("job"), state.get("source")
    return (message, job) if job and source and urls & source.transport.urls else None


def within(message: Message | None, send: Callable[[A], Coroutine[Any, Any, T]]) -> Callable[[A], Coroutine[Any, Any, T]]:
    """A task of the I/O thread lacks its caller's context."""
    if not message:
        return send

    async def send_for_job(lines: A) -> T:
        handled.set(message)
        return await send(lines)

    return send_for_job


class FollowUps:
    """The publishes of one job that share a batcher."""

    def __init__(self, message: Message, job: RunningJob, timeout_ms: float, has_deadline: bool) -> None:
        self._message, self._job, self._timeout_ms, self._has_deadline = message, job, timeout_ms, has_deadline
        self._since_ms: float | None = None
        self._offer_ms, self._gives_way = 0.0, False

    def headers(self, target: str) -> str:
        if not self._is_running():
            return ""
        serves = "Job-Serves-Queue: true\r\n" if target in self._job.served else ""
        return f"Job-Receipt: {self._job.receipt}\r\nJob-Queue: {quote(self._message.queue, safe='')}\r\n{serves}"

    def wait(self, retry: Retry, stays: bool) -> bool:
        """Takes a refusal for room. Returns False to give up, and otherwise leaves that to `retry`. A job that `stays` keeps its place."""
        if self._message.lease_lost.is_set():
            return False
        if not self._is_running():
            return True
        if (since_ms := self._since_ms) is None:
            since_ms = self._since_ms = now_ms()
            self._offer_ms, self._gives_way = since_ms + Places.turn_ms, False
            self._job.on_wait(True)
        if not self._has_deadline:
            retry.renew(now_ms() + self._timeout_ms, PAUSE_MAX_MS)
            # Once for all the messages of a try.
            if self._job.may_start_again and not stays and now_ms() >= self._offer_ms:
                self._offer_ms, self._gives_way = now_ms() + PAUSE_MAX_MS / 2, self._job.offer_place()
                self._job.gives_way |= self._gives_way
        return not self._gives_way and (not self._message.stopping.is_set() or now_ms() < since_ms + self._timeout_ms)

    def end_wait(self) -> None:
        since_ms, self._since_ms = self._since_ms, None
        if since_ms is not None:
            self._job.on_wait(False)

    def _is_running(self) -> bool:
        return vars(self._message.lease_lost).get("job") is self._job
