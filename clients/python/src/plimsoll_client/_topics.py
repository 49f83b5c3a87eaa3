"""Topics and subscriptions: their declarations, tails and replays."""

import math
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import Any
from urllib.parse import urlencode

from ._errors import PlimsollError
from ._feed import PAUSE_MAX_MS
from ._message import Event, Message, read_message
from ._operations import POLL_MS, BaseClient, Operations
from ._options import Position
from ._process import now_ms
from ._retry import Retry
from ._transport import Request
from ._values import Duration, time_limit
from ._waits import sleep

# The broker has these settings inside the one that is named for the kind.
INNER = {"topic": ("retention_ms", "retention_bytes", "when_disk_low"), "subscription": ("start", "when_behind")}
PAGE_MAX = 1_000
REPLAY_MS = 300_000


def write_position(position: Position) -> str:
    if isinstance(position, datetime):
        if position.utcoffset() is None:
            raise ValueError("a time needs a time zone; use datetime.now(timezone.utc) or astimezone()")
        return position.astimezone(timezone.utc).isoformat()
    if isinstance(position, bool) or not isinstance(position, str | int):
        raise TypeError('a position is "earliest", "latest", an id or a datetime')
    return str(position)


class TopicOperations(Operations):
    """Those of a topic, or with `topic` those of a subscription."""

    def __init__(self, client: BaseClient, name: str, settings: Mapping[str, Any], topic: Operations | None = None) -> None:
        self.kind, self._topic = "subscription" if topic else "topic", topic
        if settings.get("start") is not None:
            settings = {**settings, "start": write_position(settings["start"])}
        super().__init__(client, name, {self.kind: {"topic": topic.name} if topic else {}}, settings)

    def _nested(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        outer = dict(settings)
        inner = {name: outer.pop(name) for name in INNER[self.kind] if name in outer}
        return {**outer, self.kind: {**outer.get(self.kind, {}), **inner}} if inner else outer

    async def _put(self, named: Mapping[str, object]) -> Any:
        try:
            declared = await super()._put(named)
        except PlimsollError as error:
            # Only now, because the token of a worker need not cover the topic.
            if not self._topic or error.status != 400:
                raise
            await self._topic.create_if_missing()
            declared = await super()._put(named)
        inner = declared["settings"].get(self.kind)
        if not inner or (self._topic and inner["topic"] != self._topic.name):
            wanted = f"a subscription of {self._topic.name!r}" if self._topic else "a topic"
            raise PlimsollError("QUEUE_EXISTS", f"queue {self.name!r} exists, and is not {wanted}", 409)
        return declared

    def _log_differences(self, current: Mapping[str, Any]) -> None:
        # The start counts only at creation.
        super()._log_differences({**current, **current.get(self.kind, {}), "start": self.settings.get("start")})


class Tail:
    def __init__(self, topic: Operations, start: Position) -> None:
        self._topic, self._position, self._has_begun = topic, write_position(start), False

    async def next_page(self) -> list[Message]:
        """It may be empty."""
        try:
            page = await self._read()
        except PlimsollError as error:
            if error.code != "QUEUE_NOT_FOUND" or self._has_begun:
                raise
            await self._topic.create_if_missing()
            page = await self._read()
        self._position, self._has_begun = page["next"], True
        return [read_message(one, self._topic.name, Event()) for one in page["messages"]]

    async def _read(self) -> dict[str, Any]:
        # The first read gets an id at once. After a broken wait, `latest` would be a later place.
        wait_ms = POLL_MS if self._has_begun else 0
        query = urlencode({"from": self._position, "max": PAGE_MAX, "wait_ms": wait_ms})
        request = Request(f"{self._topic.path}/log?{query}", b"", "next", "GET", lane=None, wait_ms=wait_ms)
        return (await self._topic.transport.send(request, Retry(math.inf, 0, pause_max_ms=PAUSE_MAX_MS))).fields


class Replay:
    """`resume` must follow `run`, however that ends. It is a call of its own, because an interrupted one cannot wait any more."""

    def __init__(self, subscription: Operations, since: Position, timeout: Duration) -> None:
        self._queue, self._fields = subscription, {"from": write_position(since)}
        self._end_ms, self._has_paused = now_ms() + time_limit(timeout, "timeout_ms"), False

    async def run(self) -> int:
        # The answer to a pause does not tell this, if that had to be repeated.
        is_paused = (await self._queue.status())["paused"]
        while True:
            # The first try finds a bad position before any pause. The broker takes a repeat only while it is still paused.
            try:
                return int((await self._queue.ask("POST", "/replay", self._fields, "replayed"))["replayed"])
            except PlimsollError as error:
                if error.code != "SUBSCRIPTION_ACTIVE":
                    raise
                if not is_paused:
                    is_paused = self._has_paused = True
                    await self._queue.ask("POST", "/pause", {}, "paused")
                    continue
                if not (await self._queue.status())["paused"]:
                    self._has_paused = False
                    error.message = f"somebody has resumed subscription {self._queue.name!r} during its replay"
                    raise
                if now_ms() >= self._end_ms:
                    raise
            await sleep(200)

    async def resume(self) -> None:
        try:
            if self._has_paused:
                # This lane waits out an outage for the whole timeout.
                await self._queue.ask("POST", "/resume", {}, "paused", "settle")
        except PlimsollError as error:
            error.message = f"subscription {self._queue.name!r} may still be paused, so run `plimsoll queue resume`: {error.message}"
            raise
