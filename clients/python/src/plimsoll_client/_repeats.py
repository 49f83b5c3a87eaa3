"""Names what a job publishes alike in each of its attempts, so that the broker knows a repeat."""

import base64
import functools
import hashlib
import itertools
import json
import threading
from collections.abc import Sequence
from typing import Any
from weakref import WeakKeyDictionary

from ._errors import Reject
from ._message import Message
from ._operations import Operations, Published
from ._options import Line
from ._values import encode_request, to_json
from ._waits import warn

TRACE_HEADERS = ("traceparent", "tracestate", "baggage")
# What each attempt has published, by its `lease_lost`. Each change is atomic, for a job with threads.
_attempts: WeakKeyDictionary[threading.Event, dict[str, Any]] = WeakKeyDictionary()


class Bulk:
    """A job's `enqueue_all` without a last step. It completes an equal call that an earlier attempt has left unfinished.

    After a finished one it may as well be new work, so it stores its items again.
    """

    def __init__(self, queue: Operations, parent: Message, lines: Sequence[Line]) -> None:
        self._queue, self._parent, self._was_sent = queue, parent, False
        # The name must stay as it is between releases, or a retry after an upgrade would store its items again.
        name = digest([parent.id, parent.queue, hashlib.sha256(parent.payload).hexdigest(), queue.name, *map(content, lines)])
        self._name = name, next(_attempts.setdefault(parent.lease_lost, {}).setdefault(name, itertools.count()))

    async def send(self, lines: Sequence[Line]) -> list[Published]:
        repeats: list[int] = []
        # A hook may send the call twice.
        was_sent, self._was_sent = self._was_sent, True
        published = await self._queue.send_all([self._keyed(line, at, repeats) for at, line in enumerate(lines)])
        may_double = is_retried(self._parent) and not repeats
        if len(lines) - 1 in repeats and not was_sent:
            # The others keep their keys, so that an error has a result for each item.
            stale = set(repeats)
            published = await self._queue.send_all([line if at in stale else self._keyed(line, at, []) for at, line in enumerate(lines)])
            may_double = not published[-1].duplicate
        if may_double:
            warn(f"job {self._parent.id} runs again, and may have enqueued these items before; a group (then=) stores each once")
        return published

    def _keyed(self, line: Line, at: int, repeats: list[int]) -> Line:
        fields = json.loads(line.data)
        headers = {name: value for name, value in fields["headers"].items() if name not in TRACE_HEADERS}
        key = digest([self._name, at, {**fields, "headers": headers, "idempotency_key": None}])
        data = encode_request({**fields, "idempotency_key": key})
        return line._replace(data=data, key=key, on_repeat=functools.partial(repeats.append, at))


class GroupName:
    """The name follows from the last step. The check follows from the members.

    Both must stay as they are between releases, or a retry after an upgrade would not find its group.
    """

    def __init__(self, parent: Message, queue: str, last: object, members: str | None) -> None:
        self._calls = _attempts.setdefault(parent.lease_lost, {})
        name = digest([origin(parent), queue, last])
        self.name = f"{name}-{self._rank(name, members)}"
        self.check = digest([members, self._rank(members, name)] if members else name)

    def claim(self) -> None:
        """If a retry skipped the first of two equal groups, the second would pass for its repeat."""
        if self._calls.setdefault(self.name, self) is not self:
            raise Reject("this job makes two equal groups, which a retry could not tell apart; give each a name (group=)")

    def release(self) -> None:
        self._calls.pop(self.name, None)

    def _rank(self, shared: str, own: str | None) -> int:
        """Numbers the groups of an attempt that have a part in common."""
        seen: list[str | None] = self._calls.setdefault(shared, [])
        seen.append(own)
        return list(dict.fromkeys(seen)).index(own)


def is_first_use(parent: Message, queue: str, name: str, check: int) -> bool:
    """False if this attempt has given the name to another group, which the call must neither take nor replace."""
    return bool(_attempts.setdefault(parent.lease_lost, {}).setdefault(digest([queue, name]), check) == check)


def origin(parent: Message) -> str:
    """The same in each run of a job, also after a dead-letter queue."""
    # Before 0.5.0, a queue that is made anew repeats its ids. Only a named job has the same time in each delivery.
    source = parent.first_id or f"{parent.id}:{parent.queue}:{parent.published_ms if 'job' in parent.headers else 0}"
    return digest([source, hashlib.sha256(parent.payload).hexdigest()])


def is_retried(parent: Message) -> bool:
    return parent.attempts > 1 or bool(parent.first_id)


def content(line: Line) -> str:
    """A digest of the job's name and arguments."""
    fields = json.loads(line.data)
    return digest([fields["headers"]["job"], json.dumps(arguments_of(fields), sort_keys=True)])


def arguments_of(line: dict[str, Any]) -> Any:
    return json.loads(line.get("payload") or base64.b64decode(line["payload_base64"]))


def digest(value: object) -> str:
    return hashlib.sha256(to_json(value).encode()).hexdigest()[:32]
