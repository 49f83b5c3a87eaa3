"""One schedule of the fake broker. The caller supplies the time."""

import itertools
import math
from collections.abc import Iterator

from ._fake_cron import Cron
from ._fake_queue import FakeQueue, Fields, Refusal, read_line

DEFAULTS: Fields = {"cron": None, "time_zone": None, "every_ms": None, "missed": "latest", "skip_if_unfinished": False, "message": {}}
LATE_MS = 60_000
MISSED_MAX = {"latest": 1, "all": 1_000, "skip": 0}


class FakeSchedule:
    def __init__(self, queue: FakeQueue, name: str) -> None:
        self.is_paused = False
        self._queue, self._name = queue, name
        self._last: Fields | None = None
        self._skipped_ms: int | None = None

    def define(self, body: Fields, now_ms: float) -> None:
        definition = {**DEFAULTS, **body}
        read_line(definition["message"], self._queue.settings)
        try:
            if ("cron" in body) == ("every_ms" in body) or body.get("every_ms", 1_000) < 1_000 or definition["missed"] not in MISSED_MAX:
                raise ValueError("it needs either cron or an every_ms of at least 1000, and missed must be latest, all or skip")
            cron = Cron(body["cron"], body.get("time_zone")) if "cron" in body else None
            if cron and next(cron.times(now_ms, 1), None) is None:
                raise ValueError("it is never due")
        except (ValueError, KeyError, OSError) as error:
            raise Refusal(400, "INVALID_REQUEST", f"schedule {self._name!r}: {error}") from error
        self._definition, self._cron = definition, cron
        self._go_on(now_ms)

    def set_time(self, now_ms: float) -> None:
        if self._next_ms <= now_ms and not self.is_paused:
            self._publish_due(now_ms)
        # Unlike the broker it follows a clock that is set back, because a test may freeze an earlier day.
        if not self._from_ms <= now_ms < self._next_ms:
            self._go_on(now_ms)

    def run(self, now_ms: float, due_ms: int | None = None) -> str:
        message, due = self._definition["message"], {} if due_ms is None else {"plimsoll-due-ms": str(due_ms)}
        published = self._queue.publish({**message, "headers": {**message.get("headers", {}), "plimsoll-schedule": self._name, **due}})
        self._last = {"id": published["id"], "due_ms": due_ms, "published_ms": int(now_ms)}
        return str(published["id"])

    def show(self, count: int) -> Fields:
        times = list(itertools.islice(self._times(self._from_ms, 1), 0 if self.is_paused else count))
        last = self._last and {**self._last, "unfinished": self._is_unfinished()}
        state = {"paused": self.is_paused, "next_ms": times, "last": last, "skipped_ms": self._skipped_ms, "error": None}
        return {"queue": self._queue.name, "name": self._name, **self._definition, **state}

    def _publish_due(self, now_ms: float) -> None:
        missed = self._definition["missed"]
        due: list[int] = []
        for ms in itertools.takewhile(lambda ms: ms >= self._next_ms, self._times(now_ms, -1)):
            overlaps = self._definition["skip_if_unfinished"] and (due or self._is_unfinished())
            if overlaps or (now_ms - ms > LATE_MS and len(due) >= MISSED_MAX[missed]):
                self._skipped_ms = ms
                break
            due.append(ms)
        for ms in reversed(due):
            self.run(now_ms, ms)

    def _is_unfinished(self) -> bool:
        return bool(self._last and not self._queue.outcome(self._last["id"])["how"])

    def _go_on(self, now_ms: float) -> None:
        self._from_ms: float = now_ms
        self._next_ms: float = next(self._times(now_ms, 1), math.inf)

    def _times(self, from_ms: float, step: int) -> Iterator[int]:
        if self._cron:
            return self._cron.times(from_ms, step)
        every_ms: int = self._definition["every_ms"]
        return itertools.count((int(from_ms // every_ms) + (step > 0)) * every_ms, step * every_ms)
