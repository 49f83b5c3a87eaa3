"""Publishes a group: its last step first, and then the members that the broker does not have yet."""

import hashlib
import json
import os
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from ._batch import ITEMS_MAX
from ._errors import PlimsollError, Postponed
from ._message import COUNTS_HEADER, Message, handled
from ._operations import Operations, Published
from ._options import Line
from ._repeats import name_of_call
from ._retry import is_temporary
from ._values import encode_request, to_json

MEMBERS_MAX = 100_000
# The id of a member that was stored before.
NO_ID = "0"


class Call:
    """A job with its arguments and options, not yet enqueued. `Job.call` makes one."""

    def __init__(self, queue: str, line: Line, members: "Sequence[Call] | None" = None) -> None:
        self._queue, self._line, self._members = queue, line, members

    def after(self, calls: "Iterable[Call]") -> "Call":
        """The same call as the last step of these. It can be a member of another group."""
        members = [*(self._members or ()), *calls]
        if not all(isinstance(one, Call) for one in members):
            raise TypeError("after needs what job.call() returns")
        if len(members) > MEMBERS_MAX:
            raise ValueError(f"a group has at most {MEMBERS_MAX} members; make groups of groups for more")
        return Call(self._queue, self._line, members)


class FanOut:
    """One call of `enqueue_all` with a last step. It is made where the caller runs."""

    def __init__(self, queue: Operations, job: str, last: Call, name: str | None) -> None:
        calls, digest = [last], hashlib.sha256()
        self._members: dict[int, range] = {}
        """By the place of each last step in `lines`: those of its members."""
        for at, call in enumerate(calls):
            if call._queue != queue.name:
                raise ValueError(f"all jobs of a group must belong to one queue, not to {queue.name!r} and {call._queue!r}")
            if call._line.is_unique:
                raise ValueError("a unique job cannot be in a group")
            if call._members is not None:
                self._members[at] = range(len(calls), len(calls) + len(call._members))
                calls.extend(call._members)
            if at:
                fields = json.loads(call._line.data)
                payload = fields.get("payload") or fields["payload_base64"]
                digest.update(f"{fields['headers']['job']} {len(call._members or ())} {payload}\n".encode())
        self.lines = [call._line for call in calls]
        self._queue, self._parent, self._check = queue, handled.get(None), int(digest.hexdigest()[:8], 16)
        self._name = name if name is not None else name_of_call("group", queue.name, job) or os.urandom(16).hex()

    async def send(self, lines: Sequence[Line]) -> Published:
        """Takes `lines` as the hooks have left them, and returns the last step."""
        try:
            await self._queue.require_groups()
            group = {"name": self._name, "size": len(self._members[0]), "check": self._check, **_kept_for(self._parent, self._queue.name)}
            [last] = await self._publish([self._marked(lines[0], group, None)])
            await self._send_members(lines, last)
            return last
        except PlimsollError as error:
            if self._parent and error.status == 429 and is_temporary(error):
                age_ms = time.time() * 1_000 - self._parent.published_ms
                raise Postponed(pause_ms(age_ms, len(lines), error.retry_after_ms or 0)) from error
            if error.details.get("group") == "other_size":
                error.message += "; each try must have the same items in the same order"
            error.key = self._name
            raise

    async def _send_members(self, lines: Sequence[Line], last: Published) -> None:
        # Depth first, because a shard has room for only so many open groups.
        pending = await self._missing(0, last)
        while pending:
            id, first, places = pending.pop()
            marked = []
            for at in places:
                member = f"{id}:{at - first}"
                group = {"name": f"member {member}", "size": len(self._members[at])} if at in self._members else None
                marked.append(self._marked(lines[at], group, member))
            for at, published in reversed(list(zip(places, await self._publish(marked), strict=True))):
                if self._members.get(at) and published.id != NO_ID:
                    pending += await self._missing(at, published)

    async def _missing(self, at: int, last: Published) -> list[tuple[str, int, list[int]]]:
        """The members to send, in batches from the last to the first. A member that is a last step may lack members of its own."""
        members = self._members[at]
        stored = await self._count_stored(last.id) if last.duplicate and len(members) > ITEMS_MAX else 0
        places = [one for one in members if one >= members.start + stored or one in self._members]
        return [(last.id, members.start, places[begin : begin + ITEMS_MAX]) for begin in reversed(range(0, len(places), ITEMS_MAX))]

    async def _count_stored(self, id: str) -> int:
        # This only saves sending duplicates, and a publisher's token may not read messages.
        with suppress(PlimsollError, KeyError):
            return int(json.loads((await self._queue.ask("GET", f"/messages/{id}", None, "id"))["headers"][COUNTS_HEADER])["next"])
        return 0

    def _marked(self, line: Line, group: dict[str, Any] | None, member: str | None) -> Line:
        fields = json.loads(line.data)
        if group:
            fields["headers"]["plimsoll-group"] = to_json(group)
        if member:
            fields["headers"]["plimsoll-member"] = member
            del fields["idempotency_key"]
        return Line(encode_request(fields), line.key, line.is_delayed or bool(group))

    async def _publish(self, lines: Sequence[Line]) -> list[Published]:
        # A job that waited for room would keep its place from the members that make it.
        results = await self._queue.publish_each(lines, final_code="QUEUE_FULL" if self._parent else None)
        for result in results:
            if isinstance(result, PlimsollError) and result.details.get("group") != "ended":
                raise result
        return [result if isinstance(result, Published) else Published(NO_ID, True) for result in results]


def _kept_for(parent: Message | None, queue: str) -> dict[str, object]:
    """The name must outlast the group, as long as the job that makes it may be retried."""
    return {} if not parent else {"parent": parent.id} if parent.queue == queue else {"keep": True}


def pause_ms(age_ms: float, count: int, hint_ms: float) -> float:
    """Each try makes all items again, so a job comes less often when it has many, or has been at it for long."""
    return max(min(age_ms / 10, 30_000), count / 10, hint_ms, 250)
