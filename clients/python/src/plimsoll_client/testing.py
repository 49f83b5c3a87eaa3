"""A broker in memory, for tests without a server."""

import json
import threading
import time
from urllib.parse import parse_qsl, unquote

from ._fake_queue import SETTINGS, FakeQueue, Fields, Refusal, read_line
from ._process import PerProcess, now_ms
from ._transport import Transport
from ._values import Duration, time_limit
from ._waits import sleep

__all__ = ["FakeBroker"]


class FakeBroker:
    """Inside `with FakeBroker():` all clients of the process use it, whatever their URLs.

    It has idempotency and unique keys, priorities, delays, leases, retries, holds, dead messages and results. It ignores throttles,
    limits of queues, TTLs, fairness, ordering keys, scripts, dead-letter queues and tokens.
    """

    def __init__(self) -> None:
        self._queues: dict[str, FakeQueue] = {}
        self._lock = PerProcess(lambda: threading.RLock())
        # Unlike the client's clock, this one follows a test that freezes or moves the time.
        self._offset_ms = (time.time() - time.monotonic()) * 1_000

    def __enter__(self) -> "FakeBroker":
        self._previous, Transport.fake = Transport.fake, self._respond
        return self

    def __exit__(self, *_: object) -> None:
        Transport.fake = self._previous

    def advance(self, ms: Duration) -> None:
        """Moves the broker's clock forward, past delays and back-off."""
        self._offset_ms += time_limit(ms, "ms")

    async def _respond(self, method: str, target: str, content: bytes) -> tuple[int, Fields]:
        path, _, query = target.removeprefix("/api/v1/queue/").partition("?")
        name, *below = path.split("/")
        lines = [json.loads(line) for line in content.splitlines()]
        body = {**{key: int(value) for key, value in parse_qsl(query)}, **(lines[0] if lines else {})}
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
        if method == "PUT":
            self._queues.setdefault(name, FakeQueue(name, body))
        if not (queue := self._queues.get(name)):
            raise Refusal(404, "QUEUE_NOT_FOUND", f"there is no queue {name!r}")
        queue.set_time(time.monotonic() * 1_000 + self._offset_ms)
        match method, *below:
            case ["PUT"]:
                pairs = {key: {"is": queue.settings.get(key), "asked": value} for key, value in {**SETTINGS, **body}.items()}
                if differs := {key: pair for key, pair in pairs.items() if pair["is"] != pair["asked"]}:
                    raise Refusal(409, "QUEUE_EXISTS", f"queue {name!r} has other settings", differs=differs)
                return {"result": "same", "settings": queue.settings}
            case ["PATCH"]:
                queue.settings = {**SETTINGS, **{key: value for key, value in {**queue.settings, **body}.items() if value is not None}}
                return {"result": "changed", "settings": queue.settings}
            case ["GET"]:
                return queue.status()
            case ["POST", "messages"]:
                # One malformed line fails them all.
                for line in lines:
                    read_line(line)
                return {"results": [queue.publish(line) for line in lines]}
            case ["POST", "receive"]:
                return {"messages": queue.receive(body.get("max", 1), body.get("lease_ms"))}
            case ["POST", "ack" | "nack" | "reject" | "extend" as verb]:
                if "receipts" in body:
                    return {"results": [queue.settle(verb, receipt, body) for receipt in body["receipts"]]}
                if queue.settle(verb, body["receipt"], body) == "gone":
                    raise Refusal(410, "GONE", "the message was delivered again since then, or is finished in another way")
                return {"result": "done"}
            case ["POST", "throttles"]:
                return {"throttles": []}
            case ["POST", "redrive"]:
                return {"redriven": queue.redrive(body.get("ids"))}
            case ["GET", "messages"]:
                return {"messages": queue.peek(body.get("max", 1))}
            case ["GET", "messages", id, "result"]:
                return queue.outcome(id)
            case ["DELETE", "messages", id]:
                return queue.cancel(id)
            case ["GET", "dead"]:
                return {"dead": queue.dead(body.get("after", 0), body.get("limit", 100))}
        raise Refusal(404, "NOT_FOUND", "the fake broker does not have this route")
