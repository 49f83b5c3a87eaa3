"""One queue of the fake broker. The caller supplies the time."""

import base64
import json
import math
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from ._message import COUNTS_HEADER
from ._repeats import TRACE_HEADERS

Fields = dict[str, Any]

# The settings that the fake acts on. It stores others without a look.
SETTINGS: Fields = {
    "max_attempts": 5,
    "lease_ms": 30_000,
    "retry_delay_ms": 10_000,
    "retry_delay_max_ms": 3_600_000,
    "result_retention_ms": 0,
}
KEY_WINDOW_MS = 300_000
DEADLINE_MS = 7 * 86_400_000
PAYLOAD_MAX = 256 << 10


class Refusal(Exception):
    def __init__(self, status: int, code: str, message: str, **details: object) -> None:
        self.status, self.fields = status, {"status": status, "code": code, "message": message, "details": details}


@dataclass
class Stored:
    id: str
    fields: Fields
    until_ms: float
    """When its delay or its lease ends."""
    state: str = "waiting"
    """Or in_flight, dead, acked or cancelled."""
    attempts: int = 0
    receipt: str | None = None
    reason: str | None = None
    error: str | None = None
    trace: str | None = None
    result: object = None
    kept_until_ms: float | None = None
    running: Fields = field(default_factory=dict)
    """The `progress` and `cancelling` of its attempt."""
    group: "Group | None" = None
    outer: "Stored | None" = None
    """The last step that it is a member of."""
    has_delay: bool = False
    is_deleted: bool = False

    def is_unfinished(self) -> bool:
        return self.state in ("waiting", "in_flight")


@dataclass
class Group:
    declared: Fields
    deadline_ms: float
    members: dict[str, Stored] = field(default_factory=dict)
    repeats: list[Fields] = field(default_factory=list)
    is_mended: bool = False
    """Its last member was acknowledged after its last step had got earlier counts."""
    was_complete: bool = False

    def is_complete(self) -> bool:
        """The answer is remembered, because each request asks once for each member of an atomic group."""
        if not self.was_complete and len(self.members) == self.declared["size"]:
            self.was_complete = all(one.group.is_complete() for one in self.members.values() if one.group)
        return self.was_complete

    def counts(self) -> dict[str, int]:
        ended = Counter(one.state == "acked" for one in self.members.values() if not one.is_unfinished())
        return {"acked": ended[True], "failed": ended[False], "open": self.declared["size"] - ended.total()}


def read_line(line: Fields, settings: Fields) -> Fields:
    """The message as a receiver sees it."""
    payload = line["payload"].encode() if "payload" in line else base64.b64decode(line["payload_base64"])
    if len(payload) > (most := settings.get("max_payload_bytes") or PAYLOAD_MAX):
        raise Refusal(413, "PAYLOAD_TOO_LARGE", f"the payload has {len(payload)} bytes, at most {most} are allowed (max_payload_bytes)")
    headers = line.get("headers", {})
    if line.get("priority", 4) not in range(10) or line.get("delay_ms", 0) < 0 or not all(isinstance(one, str) for one in headers.values()):
        raise Refusal(400, "INVALID_REQUEST", "priority must be 0 to 9, delay_ms at least 0, and each header text")
    shown = {name: line.get(name) for name in ("content_type", "correlation_id", "fairness_key")}
    try:
        shown["payload"] = payload.decode()
    except UnicodeDecodeError:
        shown["payload_base64"] = base64.b64encode(payload).decode()
    return {**shown, "headers": headers, "priority": line.get("priority", 4)}


def _content(fields: Fields) -> object:
    """What a repeat must share with the first publish."""
    headers = {name: value for name, value in fields["headers"].items() if name not in TRACE_HEADERS}
    return fields.get("payload"), fields.get("payload_base64"), fields["content_type"], headers


class FakeQueue:
    def __init__(self, name: str, settings: Fields) -> None:
        self.name, self.settings = name, {**SETTINGS, **settings}
        self.is_paused = False
        self._now_ms = self._held_until_ms = 0.0
        self._all: dict[str, Stored] = {}
        self._open: dict[str, Stored] = {}
        self._last_steps: list[Stored] = []
        self._keys: dict[str, tuple[Stored, Fields, float]] = {}
        self._totals = Counter(dict.fromkeys(("published", "delivered", "acked", "nacked", "expired", "dead"), 0))

    def completed(self, asked: Fields) -> Fields:
        """A declaration or a change, with the fields of `topic` or `subscription` that it leaves out."""
        return asked

    def set_time(self, now_ms: float) -> None:
        self._now_ms = now_ms
        for stored in self._in_state("in_flight"):
            if stored.until_ms <= now_ms:
                self._totals["expired"] += 1
                self._requeue(stored, 0)
        for last in self._last_steps:
            if last.group and last.state == "waiting" and not last.receipt and not last.group.counts()["open"]:
                last.until_ms = self._after(0)
            if last.group and last.group.is_mended and last.state == "dead":
                last.group.is_mended = False
                self.redrive([last.id])

    def publish(self, line: Fields) -> Fields:
        headers = dict(line.get("headers", {}))
        declared = json.loads(headers.pop("plimsoll-group", "{}"))
        id, _, index = headers.pop("plimsoll-member", "").partition(":")
        named = (one for one in reversed(self._last_steps) if one.group and self._keeps_name(one, one.group, declared))
        if declared and (last := next(named, None)) and (old := last.group):
            if all(declared.get(name) == old.declared.get(name) for name in ("size", "check")):
                if "origin" in declared:
                    old.repeats.append(declared)
                return {"status": 200, "id": last.id, "duplicate": True}
            is_own = declared.get("origin", "") in (one.get("origin") for one in (old.declared, *old.repeats))
            own = {"complete": old.is_complete()} if is_own and (old.is_complete() or last.is_unfinished()) else {}
            if own.get("complete", True) or not declared.get("replace"):
                why = "the group of this name has other members"
                return Refusal(409, "IDEMPOTENCY_KEY_REUSED", why, group="other_size", id=last.id, **own).fields
            self.cancel(last.id, running=False)
        if "origin" in declared and declared.get("check"):
            for other in self._last_steps:
                known = other.group.declared if other.group else {}
                if known.get("name") != declared["name"] and all(known.get(name) == declared[name] for name in ("origin", "size", "check")):
                    why = "its parent has these members in a group of another name; each try must have the same name and last step"
                    return Refusal(400, "INVALID_REQUEST", why).fields
        outer = self._all[id].group if id in self._all and self._all[id].is_unfinished() else None
        if id and not outer:
            if id in self._all and (ended := self._all[id].group) and len(ended.members) < ended.declared["size"]:
                return Refusal(400, "INVALID_REQUEST", f"group {id} has ended before all its members were stored").fields
            return Refusal(409, "IDEMPOTENCY_KEY_REUSED", f"group {id} has ended", group="ended").fields
        if outer and index in outer.members:
            return {"status": 200, "id": "0", "duplicate": True}
        result = self._store({"delay_ms": DEADLINE_MS if declared else 0, **line, "headers": headers})
        if result["status"] == 201:
            stored = self._all[result["id"]]
            if outer:
                outer.members[index], stored.outer, stored.has_delay = stored, self._all[id], bool(line.get("delay_ms"))
                # The delay of an atomic group's member would never end on a frozen clock.
                stored.until_ms = self._after(0) if line.get("delay_ms") == 1 else stored.until_ms
            if declared:
                stored.group = Group(declared, stored.until_ms)
                self._last_steps.append(stored)
        return result

    def _keeps_name(self, last: Stored, group: Group, new: Fields) -> bool:
        if group.declared["name"] != new["name"]:
            return False
        own = (one for one in (group.declared, *group.repeats) if one.get("origin") in (None, new.get("origin")))
        is_recent = self._now_ms < group.deadline_ms + DEADLINE_MS
        return last.is_unfinished() or any(("keep" in one and is_recent) or one.get("parent") in self._open for one in own)

    def _store(self, line: Fields) -> Fields:
        fields, key = read_line(line, self.settings), line.get("idempotency_key")
        if key in self._keys:
            stored, content, end_ms = self._keys[key]
            if self._now_ms < end_ms and stored.state != "dead":
                if _content(content) != _content(fields):
                    return Refusal(409, "IDEMPOTENCY_KEY_REUSED", "the idempotency key was used for other content").fields
                return {"status": 200, "id": stored.id, "duplicate": True}
        mode = self.settings.get("when_duplicate", "keep")
        for holder in self._holders(fields):
            if mode == "keep" or (mode == "replace" and holder.state == "in_flight"):
                return {"status": 200, "id": holder.id, "duplicate": True}
            if holder.state != "in_flight":
                self._replace(holder)
        stored = Stored(str(len(self._all) + 1), {**fields, "published_ms": int(self._now_ms)}, self._after(line.get("delay_ms", 0)))
        self._all[stored.id] = self._open[stored.id] = stored
        if key:
            self._keys[key] = stored, fields, self._now_ms + KEY_WINDOW_MS
        self._totals["published"] += 1
        return {"status": 201, "id": stored.id, "duplicate": False}

    def peek(self, most: int) -> list[Fields]:
        ready = sorted(self._in_state("ready"), key=lambda stored: (-stored.fields["priority"], not stored.attempts))
        return [{"id": stored.id, **stored.fields} for stored in ready[:most]]

    def receive(self, most: int, lease_ms: int | None) -> list[Fields]:
        running = [key for stored in self._in_state("in_flight") if (key := self._unique_key(stored.fields))]
        ready = self.peek(len(self._open) if running else most) if self._now_ms >= self._held_until_ms and not self.is_paused else []
        messages = [message for message in ready if self._unique_key(message) not in running][:most]
        lease_ms = lease_ms or self.settings["lease_ms"]
        for message in messages:
            stored = self._all[message["id"]]
            self._totals["delivered"] += 1
            stored.state, stored.until_ms, stored.receipt = "in_flight", self._now_ms + lease_ms, f"{stored.id}-{self._totals['delivered']}"
            stored.attempts += 1
            message.update(receipt=stored.receipt, attempts=stored.attempts, lease_ms=lease_ms)
            stored.running = {}
            if stored.group:
                message["headers"] = {**message["headers"], COUNTS_HEADER: json.dumps(stored.group.counts())}
        return messages

    def settle(self, verb: str, receipt: str, body: Fields) -> str:
        stored = self._open.get(receipt.partition("-")[0])
        if not stored or stored.receipt != receipt or stored.state == "dead" or (stored.state != "in_flight" and verb != "ack"):
            return "gone"
        stored.error = body.get("error") or stored.error
        stored.trace = body.get("trace") or stored.trace
        if verb == "extend":
            if "cancelling" in stored.running:
                return "cancelled"
            stored.until_ms = self._now_ms + body["lease_ms"] if "lease_ms" in body else stored.until_ms
            if body.get("progress") is not None:
                stored.running["progress"] = body["progress"]
        elif verb == "ack":
            self._totals["acked"] += 1
            self._finish(stored, "acked", body.get("result"))
        elif "cancelling" in stored.running:
            self._finish(stored, "cancelled", None)
        elif verb == "reject":
            self._kill(stored, "rejected")
        elif body.get("alone"):
            stored.attempts -= 1
            self._requeue(stored, body["hold_ms"])
        elif "hold_ms" in body:
            stored.attempts -= 1
            self._held_until_ms = max(self._held_until_ms, self._now_ms + body["hold_ms"])
            self._requeue(stored, 0)
        else:
            self._totals["nacked"] += 1
            first_ms, max_ms = self.settings["retry_delay_ms"], self.settings["retry_delay_max_ms"]
            longest_ms = max(first_ms, max_ms) if max_ms == SETTINGS["retry_delay_max_ms"] else max_ms
            backoff_ms = min(first_ms << stored.attempts - 1, longest_ms)
            self._requeue(stored, body.get("delay_ms", backoff_ms))
        return "done"

    def settle_all(self, verb: str, body: Fields) -> Fields:
        pairs = zip(body["receipts"], body.get("progress") or [None] * len(body["receipts"]), strict=True)
        results = [self.settle(verb, receipt, {**body, "progress": progress}) for receipt, progress in pairs]
        cancelled = [at for at, result in enumerate(results) if result == "cancelled"]
        return {"results": ["done" if result == "done" else "gone" for result in results], "cancelled": cancelled}

    def cancel(self, id: str, running: bool) -> Fields:
        stored = self._find(self._open, id)
        if (was := self._state(stored)) != "in_flight":
            for member in stored.group.members.values() if stored.group else ():
                if member.state == "waiting":
                    self.cancel(member.id, running=False)
            self._finish(stored, "cancelled", None)
        elif running:
            stored.running["cancelling"] = True
        else:
            raise Refusal(409, "MESSAGE_IN_FLIGHT", f"message {id} is in flight")
        return {"id": id, "was": was}

    def delete(self, id: str, running: bool) -> Fields:
        if id in self._open:
            return self.cancel(id, running)
        stored = self._find(self._all, id)
        stored.is_deleted, stored.kept_until_ms = True, None
        return {"id": id, "was": "finished"}

    def show(self, id: str) -> Fields:
        stored = self._find(self._open, id)
        return {**stored.fields, **self._summary(stored), "state": self._state(stored), "trace": stored.trace}

    def outcome(self, id: str) -> Fields:
        stored = self._find(self._all, id)
        how, state = (None, self._state(stored)) if stored.is_unfinished() else (stored.state, None)
        fields = {**self._summary(stored), "queue": self.name, "how": how, "state": state}
        if state == "in_flight":
            fields.update(stored.running)
        if (kept_ms := (stored.kept_until_ms or 0) - self._now_ms) > 0:
            fields.update(kept_ms=math.ceil(kept_ms), result=stored.result)
        return fields

    def search(self, text: str) -> list[Fields]:
        kept = (stored for stored in self._all.values() if stored.id in self._open or (stored.kept_until_ms or 0) > self._now_ms)
        found = (stored for stored in kept if text in repr(stored.fields if stored.id in self._open else stored.result))
        return [{**self._summary(stored), "state": self._state(stored) if stored.id in self._open else "finished"} for stored in found]

    def dead(self, after: int, limit: int) -> list[Fields]:
        return [self._summary(stored) for stored in self._in_state("dead") if int(stored.id) > after][:limit]

    def redrive(self, ids: list[str] | None) -> int:
        chosen = [stored for stored in self._in_state("dead") if ids is None or stored.id in ids]
        for stored in chosen:
            if not self._holders(stored.fields):
                stored.attempts, stored.receipt, stored.reason = 0, None, None
                self._requeue(stored, 0)
        return sum(stored.state != "dead" for stored in chosen)

    def status(self) -> Fields:
        counts = {state: len(self._in_state(state)) for state in ("ready", "delayed", "in_flight", "dead")}
        depth = counts["ready"] + counts["in_flight"]
        figures = {"messages": counts, "depth": depth, "totals": dict(self._totals)}
        return {"name": self.name, "paused": self.is_paused, "settings": self.settings, **figures}

    def _after(self, delay_ms: float) -> float:
        """What is ready stays so, even if a test sets the clock back."""
        return self._now_ms + delay_ms if delay_ms else -math.inf

    def _unique_key(self, fields: Fields) -> list[str | None]:
        """Empty if the message has none."""
        parts = self.settings.get("unique_key", [])
        key = [fields[part] if isinstance(part, str) else fields["headers"].get(part.get("header")) for part in parts]
        return [] if None in key else key

    def _holders(self, fields: Fields) -> list[Stored]:
        """The unfinished messages with the same unique key, the newest first. Only a debounce makes two."""
        if not (key := self._unique_key(fields)):
            return []
        return [stored for stored in reversed(self._open.values()) if stored.state != "dead" and self._unique_key(stored.fields) == key]

    def _replace(self, stored: Stored) -> None:
        stored.error = "replaced by a newer message with its unique key"
        self._finish(stored, "cancelled", None)

    def _find(self, among: dict[str, Stored], id: str) -> Stored:
        if id not in among or among[id].is_deleted:
            raise Refusal(404, "MESSAGE_NOT_FOUND", f"there is no message {id} in queue {self.name!r}")
        return among[id]

    def _summary(self, stored: Stored) -> Fields:
        return {"id": stored.id, "attempts": stored.attempts, "reason": stored.reason, "error": stored.error}

    def _state(self, stored: Stored) -> str:
        return stored.state if stored.state != "waiting" else "delayed" if self._waits(stored) else "ready"

    def _waits(self, stored: Stored) -> bool:
        top = stored
        while stored.has_delay and top.outer:
            top = top.outer
        is_held = top is not stored and top.is_unfinished() and top.group and "origin" in top.group.declared and not top.group.is_complete()
        return bool(is_held) or stored.until_ms > self._now_ms

    def _in_state(self, state: str) -> list[Stored]:
        return [stored for stored in self._open.values() if self._state(stored) == state]

    def _requeue(self, stored: Stored, delay_ms: float) -> None:
        stored.state, stored.until_ms = "waiting", self._after(delay_ms)
        if "cancelling" in stored.running:
            self._finish(stored, "cancelled", None)
        elif 0 < self.settings["max_attempts"] <= stored.attempts:
            self._kill(stored, "attempts")
        elif len(self._holders(stored.fields)) > 1:
            self._replace(stored)

    def _kill(self, stored: Stored, reason: str) -> None:
        stored.state, stored.reason = "dead", reason
        self._totals["dead"] += 1

    def _finish(self, stored: Stored, how: str, result: object) -> None:
        stored.state, stored.result, stored.kept_until_ms = how, result, self._now_ms + self.settings["result_retention_ms"]
        del self._open[stored.id]
        if stored.outer and (outer := stored.outer.group) and stored.outer.state != "waiting":
            outer.is_mended = outer.counts()["acked"] == outer.declared["size"]
        for last in self._last_steps if how == "cancelled" else ():
            if (group := last.group) and last.state == "waiting" and len(group.members) < group.declared["size"]:
                jobs = [one.get("parent") for one in (group.declared, *group.repeats)]
                if stored.id in jobs and all(job and job not in self._open for job in jobs):
                    self.cancel(last.id, running=False)
