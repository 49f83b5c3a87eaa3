"""Publishes a group: its last step first, and then the members that the broker does not have yet."""

import json
import os
import uuid
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from ._batch import ITEMS_MAX
from ._errors import PlimsollError, Postponed, Reject
from ._message import COUNTS_HEADER, Running
from ._operations import Operations, Published
from ._options import Line
from ._repeats import GroupName, content, digest, is_first_use, is_retried, origin
from ._retry import is_temporary
from ._rows import Row
from ._values import encode_request, to_json
from ._waits import warn

MEMBERS_MAX = 100_000
# The id of a member that was stored before.
NO_ID = "0"
OTHER_GROUP = "; that group is another call's, or has ended without all its members"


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


class Group:
    """The messages of one call of `enqueue_all` with a last step."""

    def __init__(self, queue: Operations, last: Call, name: str | None, atomic: bool) -> None:
        calls = [last]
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
        self.lines = [call._line for call in calls]
        self._queue, self._atomic = queue, atomic
        # The same call may be the last step of many groups, so its own key will not do.
        self._key = os.urandom(16).hex()
        self._step, last_job = content(last._line), json.loads(last._line.data)["headers"]["job"]
        self._items = digest([queue.name, last_job, *(f"{len(call._members or ())} {content(call._line)}" for call in calls[1:])])
        self._name = self._key if name is None else name
        self._check = int(digest([self._name, self._step, self._items])[:8], 16)

    def rows(self, lines: Sequence[Line]) -> list[Row]:
        """For the outbox, depth first. Takes `lines` as the hooks have left them."""
        rows = []
        pending: list[tuple[int, str | None, str | None]] = [(0, None, None)]
        while pending:
            at, outer, index = pending.pop()
            key, group = None, None
            if (members := self._members.get(at)) is not None:
                key = str(uuid.uuid4())
                group = {"name": f"member {outer}:{index}", "size": len(members)} if outer else self._declaration()
                pending += [(member, key, str(member - members.start)) for member in reversed(members)]
            rows.append(Row(self._fields(lines[at], group, index), key, outer))
        return rows

    def _declaration(self) -> dict[str, Any]:
        # Only a group with an origin holds its members.
        return {"name": self._name, "size": len(self._members[0]), "check": self._check, **({"origin": self._key} if self._atomic else {})}

    def _fields(self, line: Line, group: dict[str, Any] | None, member: str | None) -> dict[str, Any]:
        fields: dict[str, Any] = json.loads(line.data)
        del fields["idempotency_key"]
        if group:
            fields["headers"]["plimsoll-group"] = to_json(group)
        if member:
            fields["headers"]["plimsoll-member"] = member
        if self._atomic and not group and not line.is_delayed:
            # The broker holds a member with a delay until all members are stored.
            fields["delay_ms"] = 1
        return fields


class FanOut(Group):
    """A group on its direct way to the broker. It is made where the caller runs."""

    def __init__(self, queue: Operations, job: str, last: Call, name: str | None, atomic: bool, after_commit: bool) -> None:
        super().__init__(queue, last, name, atomic)
        self._parent, self._after_commit = Running.message(), after_commit
        self._default = None
        if self._parent and name is None:
            self._default = GroupName(self._parent, queue.name, [job, self._step], self._items if last._members else None)
            self._name, self._check = self._default.name, int(self._default.check[:8], 16)

    async def send(self, lines: Sequence[Line]) -> Published:
        """Takes `lines` as the hooks have left them, and returns the last step."""
        name = self._name
        if self._default:
            self._default.claim()
        try:
            await self._queue.require_groups()
            await self._keep_first_id()
            last, is_complete = await self._send_last(lines[0])
            if not is_complete:
                await self._send_members(lines, last)
            return last
        except BaseException as error:
            if self._default:
                self._default.release()
            cause = error.__cause__ if isinstance(error, Postponed) else error
            if self._parent and self._after_commit and isinstance(cause, PlimsollError):
                # Another attempt would repeat the transaction, or find it done and leave the group as it is.
                raise Reject(f"its transaction is committed, but group {name!r} is not stored in full: {cause}") from cause
            if not isinstance(error, PlimsollError):
                raise
            if self._parent and error.code == "rate_limited":
                raise Postponed(max(error.retry_after_ms or 0, 1_000)) from error
            if error.details.get("group") == "other_size":
                error.message += OTHER_GROUP
            error.key = name
            raise

    async def _keep_first_id(self) -> None:
        """A plain message that moves keeps its first id only if its queue has groups. A token may not see the dead-letter queue."""
        parent = self._parent
        if not parent or parent.first_id or "job" in parent.headers or parent.queue == self._queue.name:
            return
        own: Operations = vars(parent.lease_lost)["source"]
        try:
            if not (await own.status())["settings"].get("groups"):
                await own.update({"groups": True})
        except PlimsollError as error:
            if is_temporary(error):
                raise
            advice = f", or give queue {parent.queue!r} the setting groups" if error.status == 403 else ""
            error.message += f"; a redrive would double the group of message {parent.id}, so use a named job{advice}"
            raise

    async def _send_last(self, line: Line) -> tuple[Published, bool]:
        """Also says whether an earlier attempt has stored the whole group, with other items."""
        parent, group = self._parent, self._declaration()
        if parent:
            # The name must outlast the group, as long as the job may be retried.
            group |= {"origin": origin(parent), **({"parent": parent.id} if parent.queue == self._queue.name else {"keep": True})}
        is_own = parent and is_first_use(parent, self._queue.name, self._name, self._check)
        [last] = await self._queue.publish_each([self._marked(line, group, None)], "last step")
        if parent and is_own and isinstance(last, PlimsollError) and last.details.get("complete") is False:
            warn(f"job {parent.id} has other items than before, and replaces its incomplete group {last.details['id']}")
            [last] = await self._queue.publish_each([self._marked(line, {**group, "replace": True}, None)], "last step")
        elif parent and self._default and isinstance(last, Published) and not last.duplicate and is_retried(parent):
            warn(f"job {parent.id} runs more than once, and has begun group {last.id}; other arguments in each run would double it")
        if isinstance(last, Published):
            return last, False
        if not (parent and is_own and last.details.get("complete")):
            raise last
        warn(f"job {parent.id} has other items than before, and keeps its complete group {last.details['id']}")
        return Published(last.details["id"], True), True

    async def _send_members(self, lines: Sequence[Line], last: Published) -> None:
        # Depth first, one last step at a time, so that only the latest one can lack members.
        pending = await self._missing(0, last)
        while pending:
            outer, first, places = pending.pop()
            marked = []
            for at in places:
                member = f"{outer.id}:{at - first}"
                group = {"name": f"member {member}", "size": len(self._members[at])} if at in self._members else None
                marked.append(self._marked(lines[at], group, member))
            for at, published in zip(places, await self._queue.publish_each(marked, "member"), strict=True):
                if isinstance(published, PlimsollError):
                    # A group that has ended can have this member only from an earlier try.
                    if published.details.get("group") != "ended" or not (outer.duplicate or published.outcome_unknown):
                        published.message = f"item {at - first} of group {outer.id}: {published.message.removeprefix('line 1: ')}"
                        raise published
                elif self._members.get(at) and published.id != NO_ID:
                    pending += await self._missing(at, published)

    async def _missing(self, at: int, last: Published) -> list[tuple[Published, int, list[int]]]:
        """The members to send, in batches from the last to the first. The latest stored one may lack members of its own."""
        members = self._members[at]
        is_long = len(members) > ITEMS_MAX or any(one in self._members for one in members)
        stored = await self._count_stored(last.id) if last.duplicate and is_long else 0
        if stored and members[stored - 1] in self._members:
            stored -= 1
        batches: list[list[int]] = []
        for one in members[stored:]:
            if not batches or len(batches[-1]) == ITEMS_MAX or one in self._members or one - 1 in self._members:
                batches.append([])
            batches[-1].append(one)
        return [(last, members.start, places) for places in reversed(batches)]

    async def _count_stored(self, id: str) -> int:
        # This only saves sending duplicates, and a publisher's token may not read messages.
        with suppress(PlimsollError, KeyError):
            return int(json.loads((await self._queue.ask("GET", f"/messages/{id}", None, "id"))["headers"][COUNTS_HEADER])["next"])
        return 0

    def _marked(self, line: Line, group: dict[str, Any] | None, member: str | None) -> Line:
        key = {} if member else {"idempotency_key": self._key}
        return Line(encode_request({**self._fields(line, group, member), **key}), self._key, line.is_delayed)
