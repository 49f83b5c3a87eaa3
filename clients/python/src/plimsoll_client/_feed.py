"""Gets a worker's messages over one connection: from a stream where it can, else by long polls."""

import asyncio
import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from ._errors import PlimsollError
from ._io import io_loop, spawn
from ._operations import POLL_MS, Operations
from ._places import NEXT_MESSAGE, PATIENCE_MS, Places
from ._process import now_ms
from ._retry import TRY_MAX_MS, Retry
from ._transport import Poll, Reply, Request, Stream
from ._values import encode_request

CREDIT_MAX = 10_000
RECEIVE_MAX = 32
# A proxy's page for maintenance may ask for an hour, and the broker be back in a minute.
PAUSE_MAX_MS = 30_000
END_MS = 2_000
# Why a receive gets nothing, although messages are ready that will soon be delivered.
HELD_BACK = ("throttled", "in_flight_cap", "node_in_flight_cap", "key_in_flight_cap", "concurrency", "storage")
HELD_BACK_MS = 1_000

# Gets a delivery, and whether a place is reserved for it.
Deliver = Callable[[dict[str, Any], bool], None]


class Feed:
    def __init__(self, queue: Operations, concurrency: int, places: Places, fields: Mapping[str, Any], deliver: Deliver) -> None:
        self.unsettled = 0
        self.ending: asyncio.Task[None] | None = None
        """Until this is done, each settled message would make the stream lease another."""
        self._queue, self._concurrency, self._fields, self._deliver = queue, concurrency, fields, deliver
        self._places = places
        self._is_crowded = self._has_reservation = False
        self._has_room = asyncio.Event()
        self._poll = Poll()
        self._stream: Stream | None = None
        self._stream_name: str | None = None
        self._count = self._extra = 0
        self._streams_from_ms = 0.0 if concurrency <= CREDIT_MAX else math.inf

    def settled(self) -> None:
        self.unsettled -= 1
        self._has_room.set()

    def set_aside(self) -> None:
        """Frees the place of a message that stays leased. A stream would go on counting it."""
        self.settled()
        if self._stream:
            spawn(self._end(self._stream))

    def widen(self, extra: int) -> None:
        """From now on it takes so many messages more than its concurrency."""
        if extra and not self._extra and self._stream:
            spawn(self._end(self._stream))
        self._extra = extra
        self._has_room.set()

    def hold_back(self) -> None:
        """A message has found no place. Until places are soon free again, the feed reserves one before each receive."""
        if self._stream and not self._is_crowded and not self._poll.is_stopped:
            self.ending = spawn(self._end(self._stream))
        self._is_crowded = True

    def stop(self, task: "asyncio.Task[None]") -> None:
        """Ends the task that runs this feed. Messages that are on their way are still delivered, unless the broker hangs."""
        self._poll.is_stopped = True
        if self._stream:
            self.ending = spawn(self._end(self._stream))
            self.ending.add_done_callback(lambda _: io_loop().call_later(END_MS / 1_000, task.cancel))
        elif self._poll.connection:
            self._poll.connection.half_close()
            # A proxy may not pass that on, so that the poll takes its whole time.
            io_loop().call_later((POLL_MS + END_MS) / 1_000, task.cancel)
        else:
            task.cancel()

    async def run(self, on_empty: Callable[[float], None] | None) -> None:
        """With `on_empty` a receive waits only for messages that are held back. One that finds none reports when it was sent."""
        try:
            while not self._poll.is_stopped:
                if self.unsettled >= self._concurrency + self._extra:
                    self._has_room.clear()
                    await self._has_room.wait()
                elif self._is_crowded:
                    await self._receive_in_turn()
                elif on_empty:
                    sent_ms = now_ms()
                    if (reason := await self._receive(0)) in HELD_BACK:
                        await self._receive(HELD_BACK_MS)
                    elif reason:
                        on_empty(sent_ms)
                        await asyncio.sleep(0.02)
                # A stream's credit is fixed, so it can begin only when all of it is free.
                elif not self.unsettled and now_ms() >= self._streams_from_ms:
                    await self._follow_stream()
                else:
                    await self._receive(POLL_MS)
        except PlimsollError:
            # A stop makes the open poll fail.
            if not self._poll.is_stopped:
                raise

    async def _send(self, verb: str, **fields: int) -> Reply:
        body = encode_request({**self._fields, **fields})
        request = Request(f"{self._queue.path}/{verb}", body, "messages", lane=None, is_stream=verb == "stream")
        return await self._queue.transport.send(request, Retry(math.inf, 0, pause_max_ms=PAUSE_MAX_MS), self._poll)

    async def _receive_in_turn(self) -> None:
        asked_ms = now_ms()
        self._has_reservation = bool(await self._places.take(NEXT_MESSAGE))
        self._is_crowded = self._has_reservation and now_ms() - asked_ms > PATIENCE_MS
        # A queue that does not answer must not keep the place from the others.
        timer = io_loop().call_later(PATIENCE_MS / 1_000, self._cancel_reservation)
        try:
            if self._has_reservation:
                await self._receive(0, 1)
        finally:
            timer.cancel()
            self._cancel_reservation()

    def _cancel_reservation(self) -> None:
        if self._has_reservation:
            self._has_reservation = False
            self._places.cancel_reservation()

    async def _receive(self, wait_ms: int, most: int = RECEIVE_MAX) -> str | None:
        """Returns why it has brought nothing."""
        reply = await self._send("receive", wait_ms=wait_ms, max=min(self._concurrency + self._extra - self.unsettled, most))
        return None if self._take(reply.fields["messages"]) else reply.fields.get("reason") or "empty"

    def _take(self, deliveries: list[dict[str, Any]]) -> bool:
        for delivery in deliveries:
            self.unsettled += 1
            self._deliver(delivery, self._has_reservation)
            self._has_reservation = False
        return bool(deliveries)

    async def _follow_stream(self) -> None:
        stream = (await self._send("stream", credit=self._concurrency)).stream
        if not stream:
            self._streams_from_ms = now_ms() + 60_000
            return
        self._stream, self._stream_name, self._count = stream, None, 0
        try:
            await self._read(stream)
        except (OSError, ValueError) as cause:
            if not self._poll.is_stopped:
                stream.on_broken(broken := PlimsollError("CONNECTION_FAILED", str(cause)))
                self._queue.transport.announce_retry(f"{self._queue.path}/stream", broken, "next try at once")
            if isinstance(cause, TimeoutError):
                # What the broker sent into a dead connection is ready again, and loses no attempt.
                await self._ask_to_end(keep=self._count)
        finally:
            self._stream = None
            stream.connection.close()
        # If the stream ended with an error, a poll gets it too, and pauses or ends the worker.
        self._streams_from_ms = now_ms() + 1_000

    async def _read(self, stream: Stream) -> None:
        begun: list[bytes] = []

        def take(piece: bytes) -> None:
            # The broker sends a line after each 10 idle seconds.
            stream.connection.socket.set_deadline(now_ms() + TRY_MAX_MS)
            begun.append(piece)
            # A long line comes in thousands of pieces, and is joined only once.
            if b"\n" not in piece:
                return
            *lines, rest = b"".join(begun).split(b"\n")
            begun[:] = [rest]
            notices = json.loads(b"[" + b",".join(filter(None, lines)) + b"]")
            deliveries = [notice for notice in notices if "receipt" in notice]
            self._count += len(deliveries)
            self._stream_name = self._stream_name or (notices[0].get("stream") if notices else None)
            self._take(deliveries)

        stream.connection.socket.set_deadline(now_ms() + TRY_MAX_MS)
        await stream.connection.read(stream.head, take)

    async def _end(self, stream: Stream) -> None:
        if not await self._ask_to_end():
            stream.connection.half_close()

    async def _ask_to_end(self, **fields: int) -> bool:
        with suppress(PlimsollError):
            if self._stream_name:
                body = encode_request({"stream": self._stream_name, **fields})
                request = Request(f"{self._queue.path}/stream/end", body, "ended", lane=None)
                return bool((await self._queue.transport.send(request, Retry(END_MS, now_ms()))).fields["ended"])
        return False
