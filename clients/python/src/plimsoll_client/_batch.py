"""Gathers the publishes or acks of concurrent callers into one request, and repeats those that fail."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from ._allowance import Allowance, cost
from ._errors import PlimsollError, copied
from ._io import io_loop, resolve, spawn
from ._lone import SentLine
from ._process import now_ms
from ._response import read_error, unexpected
from ._retry import Patience, Retry, is_outage, is_temporary
from ._transport import BRIEF_MS, Reply
from ._turns import Place, Turns
from ._waits import caller, flush_warnings, sleep

ITEMS_MAX = 1_000
# By default nginx takes a body of 1 MiB.
BYTES_MAX = 512 << 10

Send = Callable[[Sequence[bytes], Retry], Awaitable[Reply]]
IsFinal = Callable[[PlimsollError, Retry], bool]


@dataclass(eq=False, slots=True)
class Submission:
    """The items of one call."""

    added_ms: float
    count: int
    on_done: Callable[[], None]
    outcomes: dict[int, Any] = field(default_factory=dict)
    """By index: the broker's result, or a PlimsollError."""
    first: int = 0
    """All items before this one have their outcomes."""
    start_ms: float | None = None
    is_over: bool = False
    failure: Exception | None = None


@dataclass(slots=True)
class Item:
    data: bytes
    submission: Submission
    index: int
    retry: Retry | None = None
    unanswered_ms: float | None = None
    """When a try began whose end nobody has seen."""


class Batcher:
    """One request at a time, so items keep their order, and a lone caller never waits. It ends when it has no items.

    On an I/O thread a task sends the requests. Blocking callers take turns to do so, each for all. An item stays listed until it
    has its outcome, so the next caller sends it again if one is interrupted or held up.

    An item's timeout begins with its first try. The wait before that counts only while the items ahead of it all fail.
    """

    def __init__(
        self,
        on_pause: Callable[[PlimsollError, float], None],
        send: Send,
        patience: Patience,
        allowance: Allowance | None,
        on_end: Callable[["Batcher"], object],
        is_final: IsFinal,
    ) -> None:
        """Only publishes have an `allowance`. An error that `is_final` is not retried."""
        self._is_final = is_final
        self._on_pause, self._send, self._patience, self._on_end = on_pause, send, patience, on_end
        self._allowance, self._is_keyed = allowance or Allowance(), bool(allowance)
        self._submissions: dict[Submission, list[Item]] = {}
        self._most = ITEMS_MAX
        self._failing_since_ms: float | None = None
        self._away_since_ms: float | None = None
        self._resume_ms = 0.0
        self._turns = Turns(1)
        self._task: asyncio.Task[None] | None = None

    async def submit(self, data: Sequence[bytes], start_ms: float | None = None) -> list[Any]:
        """Returns the outcome of each. After a cancellation or an interruption they are not sent, or not sent again.

        With `start_ms` their timeout has begun then.
        """
        waiter = Place() if caller() else io_loop().create_future()
        own = Submission(now_ms(), len(data), lambda: self._release(waiter) if isinstance(waiter, Place) else resolve(waiter, None))
        own.start_ms = start_ms
        try:
            self._submissions[own] = [Item(one, own, index) for index, one in enumerate(data)]
            if isinstance(waiter, Place):
                await self._take_turns(own, waiter)
            else:
                self._task = self._task or spawn(self._run())
                await waiter
        finally:
            self._withdraw(own)
            if not self._submissions and not self._task:
                self._on_end(self)
        if own.failure:
            raise own.failure
        return [own.outcomes[index] for index in range(own.count)]

    def in_progress(self) -> list[Submission]:
        return list(self._submissions.copy())

    async def drain(self, submissions: list[Submission]) -> None:
        """Returns when these have their outcomes."""
        for submission in submissions:
            if caller():
                await self._take_turns(submission, Place())
            # Later items may keep the task running.
            while self._task and not submission.is_over:
                await asyncio.wait([self._task], timeout=0.05)

    async def _take_turns(self, submission: Submission, place: Place) -> None:
        while not submission.is_over:
            try:
                if not self._turns.join(place) and not submission.is_over:
                    await self._turns.wait(place, lambda: submission.is_over)
                if not submission.is_over:
                    place.is_busy = True
                    await self._send_next()
                    place.is_busy = False
            finally:
                self._turns.leave(place)
            if not submission.is_over:
                await flush_warnings()

    def _release(self, place: Place) -> None:
        # The sender keeps its turn until it has judged all items. Otherwise the next caller would send them again.
        if not place.is_busy:
            self._turns.dismiss(place)

    async def _run(self) -> None:
        try:
            while self._submissions:
                await self._send_next()
        except Exception as error:
            for submission in self._submissions.copy():
                submission.failure = error
                self._finish(submission)
        finally:
            self._task = None
            self._on_end(self)

    def _withdraw(self, submission: Submission) -> None:
        submission.is_over = True
        self._submissions.pop(submission, None)

    def _finish(self, submission: Submission) -> None:
        self._withdraw(submission)
        submission.on_done()

    def _resolve(self, item: Item, outcome: Any) -> None:
        item.submission.outcomes.setdefault(item.index, outcome)
        if len(item.submission.outcomes) == item.submission.count:
            self._finish(item.submission)

    def _waiting(self) -> Iterator[Item]:
        for submission, items in self._submissions.copy().items():
            first = submission.first
            while first in submission.outcomes:
                first += 1
            submission.first = first
            if submission.is_over or first == submission.count:
                # An exception has interrupted the caller that was about to do this.
                self._finish(submission)
            else:
                for index in range(first, submission.count):
                    if index not in submission.outcomes:
                        yield items[index]

    async def _send_next(self) -> None:
        if (pause_ms := self._resume_ms - now_ms()) > 0:
            await sleep(pause_ms)
        has_waited = self._allowance.is_limited() and await self._pace()
        if batch := self._take():
            await self._round(batch, has_waited)

    async def _pace(self) -> bool:
        has_waited = False
        while item := next(self._waiting(), None):
            # A longer wait is left to the broker to refuse, with its reason.
            limit_ms = item.retry.left_ms(now_ms()) if item.retry else self._patience.timeout_ms
            if not 0 < (wait_ms := self._allowance.wait_ms(cost(len(item.data)), now_ms())) < limit_ms:
                break
            await sleep(wait_ms)
            has_waited = True
        return has_waited

    def _take(self) -> list[Item]:
        batch: list[Item] = []
        room, tokens = BYTES_MAX, self._allowance.tokens(now_ms())
        for item in self._waiting():
            room, tokens = room - len(item.data), tokens - cost(len(item.data))
            has_left = isinstance(item.data, SentLine) and bool(item.data.sent)
            if batch and (has_left or min(room, tokens) < 0 or len(batch) >= self._most):
                break
            if (sent_ms := item.unanswered_ms) is not None:
                error = PlimsollError("CONNECTION_FAILED", "the call that was sending this message was interrupted")
                error.outcome_unknown = True
                self._retry(item, sent_ms).note(error, sent_ms)
                if self._retry(item, sent_ms).is_overdue(now_ms()):
                    self._resolve(item, error)
                    continue
            batch.append(item)
            if has_left:
                break
        return batch

    async def _round(self, batch: list[Item], has_waited: bool) -> None:
        sent_ms, tokens, headers = now_ms(), 0, None
        for sent in batch[0].data.sent[:] if isinstance(batch[0].data, SentLine) else ():
            sent_ms = sent.at_ms
        for item in batch:
            tokens += cost(len(item.data))
            item.unanswered_ms = sent_ms
        self._allowance.spend(tokens, sent_ms)
        try:
            reply = await self._send([item.data for item in batch], self._retry(batch[0], sent_ms))
            results, headers = _read_results(reply, len(batch)), reply.headers
        except PlimsollError as error:
            if error.status in (400, 413) and len(batch) > 1:
                # One malformed item fails its whole batch. Halving isolates it.
                self._most = len(batch) // 2
                for item in batch:
                    item.unanswered_ms = None
                return
            results = [error] * len(batch)
        finally:
            self._allowance.learn(tokens, headers, has_waited, now_ms())
        self._most = min(self._most * 2, ITEMS_MAX)
        self._settle(batch, results, sent_ms)

    def _settle(self, batch: list[Item], results: list[Any], sent_ms: float) -> None:
        again: list[tuple[PlimsollError, float]] = []
        last = results[-1]
        self._away_since_ms = (self._away_since_ms or now_ms()) if isinstance(last, PlimsollError) and is_outage(last) else None
        for item, result in zip(batch, results, strict=True):
            if not isinstance(result, PlimsollError):
                self._failing_since_ms = None
                if self._is_keyed and item.retry and item.retry.outcome_unknown:
                    result["resent"] = True
                self._resolve(item, result)
            elif (pause_ms := self._judge(item, result, sent_ms)) is not None:
                again.append((result, pause_ms))
                item.unanswered_ms = None
        if isinstance(last, PlimsollError) and is_temporary(last):
            self._allowance.note_refusal(last)
            self._failing_since_ms = self._failing_since_ms or sent_ms
            # Those that waited behind the batch would have failed in the same way, but were not sent.
            error = copied(last)
            error.outcome_unknown = False
            # A refusal says nothing about later items, but silence does.
            failed_ms = max(sent_ms, now_ms() - BRIEF_MS) if last.status is None else sent_ms
            for item in self._waiting():
                if again or item.submission.added_ms > failed_ms or item.unanswered_ms or isinstance(item.data, SentLine):
                    break
                if (pause_ms := self._judge(item, error, sent_ms)) is not None:
                    again.append((error, pause_ms))
        if again:
            self._resume_ms = now_ms() + again[0][1]
            self._on_pause(*again[0])

    def _judge(self, item: Item, error: PlimsollError, sent_ms: float) -> float | None:
        """Returns the pause before the item's next try, or gives it up."""
        retry = self._retry(item, sent_ms)
        retry.note_outage(error, max(self._away_since_ms or now_ms(), item.submission.added_ms))
        pause_ms = None if self._is_final(error, retry) else retry.pause_ms(error, sent_ms, now_ms(), random.random())
        if pause_ms is None:
            self._resolve(item, retry.final(copied(error)))
        return pause_ms

    def _retry(self, item: Item, sent_ms: float) -> Retry:
        start_ms = item.submission.start_ms or max(item.submission.added_ms, self._failing_since_ms or sent_ms)
        item.retry = item.retry or Retry(self._patience.timeout_ms, start_ms, keyed=self._is_keyed, outage_ms=self._patience.outage_ms)
        return item.retry


def _read_results(reply: Reply, count: int) -> list[Any]:
    results, request_id = reply.fields["results"], reply.headers.get("x-request-id")
    if not isinstance(results, list) or len(results) != count:
        raise unexpected(200, repr(results).encode())
    return [read_error(one["status"], one, request_id) if isinstance(one, dict) and "code" in one else one for one in results]
