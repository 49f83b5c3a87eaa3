"""A broker in memory, for tests without a server."""

import json
import threading
import time
from urllib.parse import parse_qsl, unquote

from ._django import is_in_transaction
from ._fake_queue import SETTINGS, FakeQueue, Fields, Refusal, read_line
from ._fake_schedule import FakeSchedule
from ._fake_topic import FakeSubscription, FakeTopic
from ._process import PerProcess, now_ms
from ._rows import Rows, Table
from ._transport import Transport
from ._values import Duration, time_limit
from ._waits import sleep
from ._worker import Worker

__all__ = ["FakeBroker"]


class FakeBroker:
    """Inside `with FakeBroker():` all clients of the process use it, whatever their URLs.

    It has idempotency and unique keys, priorities, delays, leases, retries, holds, dead messages, results, schedules, groups, topics,
    cancelling and progress. It ignores throttles, limits of queues, TTLs, retention, fairness, ordering keys, scripts, dead-letter queues
    and tokens.
    """

    def __init__(self, *, inline: bool | None = None) -> None:
        """With `inline`, a blocking worker runs one job after the other on the thread that calls `run`, so that they see the test's
        transaction. That is the default inside a transaction of Django.
        """
        self._is_inline = is_in_transaction if inline is None else lambda: inline
        self._schedules: dict[str, dict[str, FakeSchedule]] = {}
        self._queues: dict[str, FakeQueue] = {}
        self._lock = PerProcess(lambda: threading.RLock())
        self._offset_ms = 0.0

    def __enter__(self) -> "FakeBroker":
        self._previous = Transport.fake, Table.fake, Worker._is_inline
        Transport.fake, Table.fake, Worker._is_inline = self._respond, self._relay, self._is_inline
        return self

    def __exit__(self, *_: object) -> None:
        Transport.fake, Table.fake, Worker._is_inline = self._previous

    def advance(self, ms: Duration) -> None:
        """Moves the broker's clock forward, past delays, back-off and the due times of schedules."""
        self._offset_ms += time_limit(ms, "ms")
        with self._lock.get():
            for queue in self._queues.values():
                self._set_time(queue)

    def _set_time(self, queue: FakeQueue) -> float:
        if isinstance(queue, FakeSubscription):
            self._set_time(queue.topic)
        # Unlike the client's clock, this one follows a test that freezes or moves the time.
        unix_ms = time.time() * 1_000 + self._offset_ms
        queue.set_time(unix_ms)
        for schedule in self._schedules.get(queue.name, {}).values():
            schedule.set_time(unix_ms)
        return unix_ms

    def _create_if_missing(self, name: str, settings: Fields) -> FakeQueue:
        if name not in self._queues and (subscription := settings.get("subscription")):
            self._queues[name] = FakeSubscription(name, settings, self._queues.get(subscription["topic"]))
        return self._queues.setdefault(name, (FakeTopic if "topic" in settings else FakeQueue)(name, settings))

    def _relay(self, given: Rows) -> None:
        """Does at once what the relay does with committed rows of the outbox."""
        ids: dict[str | None, str] = {}
        with self._lock.get():
            if given.settings:
                queue = self._create_if_missing(given.queue, given.settings)
                queue.settings |= {name: given.settings[name] for name in ("unique_key", "groups") if name in given.settings}
            for message, key, member_of in given.rows:
                if member_of:
                    message["headers"]["plimsoll-member"] = f"{ids[member_of]}:{message['headers']['plimsoll-member']}"
                [result] = self._route("POST", given.queue, ["messages"], {}, [message])["results"]
                if "id" not in result:
                    raise Refusal(result["status"], result["code"], result["message"])
                ids[key] = result["id"]
                # A group of this name is stored, and a transaction stores a group in full.
                if key and result["duplicate"]:
                    break

    async def _respond(self, method: str, target: str, content: bytes) -> tuple[int, Fields]:
        path, _, query = target.removeprefix("/api/v1/queue/").partition("?")
        name, *below = path.split("/")
        lines = [json.loads(line) for line in content.splitlines()]
        body: Fields = {key: value if key in ("text", "from") else json.loads(value) for key, value in parse_qsl(query)}
        body |= lines[0] if lines else {}
        end_ms = now_ms() + body.get("wait_ms", 0)
        try:
            while True:
                with self._lock.get():
                    fields = self._route(method, unquote(name), below, body, lines)
                if fields.get("messages") or fields.get("how") or now_ms() >= end_ms:
                    return 200, fields
                await sleep(5)
        except Refusal as refusal:
            return refusal.status, refusal.fields

    def _route(self, method: str, name: str, below: list[str], body: Fields, lines: list[Fields]) -> Fields:
        if method == "PUT" and not below:
            self._create_if_missing(name, body)
        if not (queue := self._queues.get(name)):
            raise Refusal(404, "QUEUE_NOT_FOUND", f"there is no queue {name!r}")
        unix_ms = self._set_time(queue)
        body = body if below else queue.completed(body)
        match method, *below:
            case ["PUT"]:
                pairs = {key: {"is": queue.settings.get(key), "asked": value} for key, value in {**SETTINGS, **body}.items()}
                if differs := {key: pair for key, pair in pairs.items() if pair["is"] != pair["asked"]}:
                    raise Refusal(409, "QUEUE_EXISTS", f"queue {name!r} has other settings", differs=differs)
                return {"result": "same", "settings": queue.settings}
            case ["PATCH"] if body.get("groups") and queue.settings.get("ordering_key"):
                raise Refusal(400, "INVALID_REQUEST", "groups: not with an ordering_key")
            case ["PATCH"]:
                queue.settings = {**SETTINGS, **{key: value for key, value in {**queue.settings, **body}.items() if value is not None}}
                return {"result": "changed", "settings": queue.settings}
            case ["GET"]:
                return queue.status()
            case ["POST", "messages"]:
                # One malformed line fails them all.
                for line in lines:
                    read_line(line, queue.settings)
                return {"results": [queue.publish(line) for line in lines]}
            case ["POST", "receive"]:
                return {"messages": queue.receive(body.get("max", 1), body.get("lease_ms"))}
            case ["POST", "ack" | "nack" | "reject" | "extend" as verb]:
                if "receipts" in body:
                    return queue.settle_all(verb, body)
                if queue.settle(verb, body["receipt"], body) != "done":
                    raise Refusal(410, "GONE", "the message was delivered again since then, or is finished in another way")
                return {"result": "done"}
            case ["POST", "pause" | "resume" as verb]:
                queue.is_paused = verb == "pause"
                return {"paused": queue.is_paused}
            case ["POST", "replay"] if isinstance(queue, FakeSubscription):
                return {"replayed": queue.replay(body["from"])}
            case ["GET", "log"] if isinstance(queue, FakeTopic):
                return queue.read(body["from"], body["max"])
            case ["POST", "throttles"]:
                return {"throttles": []}
            case ["POST", "redrive"]:
                return {"redriven": queue.redrive(body.get("ids"))}
            case ["GET", "messages"]:
                return {"messages": queue.peek(body.get("max", 1))}
            case ["GET", "messages", id, "result"]:
                return queue.outcome(id)
            case ["DELETE", "messages", id] if body.get("finished"):
                return queue.delete(id, body.get("running", False))
            case ["DELETE", "messages", id]:
                return queue.cancel(id, body.get("running", False))
            case ["GET", "messages", id] | ["GET", "messages", id, "trace"]:
                return queue.show(id)
            case ["GET", "search"] if body.keys() == {"text", "limit"}:
                return {"messages": queue.search(body["text"])[: body["limit"]], "next": None}
            case ["GET", "schedules"]:
                listed = sorted(self._schedules.get(name, {}).items())
                return {"schedules": [{**one.show(1), "message": None} for _, one in listed], "next": None}
            case [_, "schedules", schedule, *action]:
                return self._route_schedule(queue, unquote(schedule), action[0] if action else method, body, unix_ms)
            case ["GET", "dead"]:
                return {"dead": queue.dead(body.get("after", 0), body.get("limit", 100))}
        raise Refusal(404, "NOT_FOUND", "the fake broker does not have this route")

    def _route_schedule(self, queue: FakeQueue, name: str, action: str, body: Fields, unix_ms: float) -> Fields:
        schedules = self._schedules.setdefault(queue.name, {})
        if name not in schedules and action != "PUT":
            raise Refusal(404, "SCHEDULE_NOT_FOUND", f"there is no schedule {name!r} in queue {queue.name!r}")
        schedule = schedules.get(name) or FakeSchedule(queue, name)
        match action:
            case "PUT":
                schedule.define(body, unix_ms)
                schedules[name] = schedule
            case "DELETE":
                del schedules[name]
            case "pause" | "resume":
                schedule.is_paused = action == "pause"
            case "run":
                return {"id": schedule.run(unix_ms)}
        return schedule.show(body.get("next", 5))
