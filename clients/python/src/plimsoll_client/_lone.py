"""A publish that has its client to itself leaves at once, without a batch or the I/O thread.

It looks only for a prompt success. In any other case a batcher reads the response, as that of its own first try.
"""

import asyncio
import json
from collections.abc import Callable, Coroutine
from typing import Any

from ._io import Call, hand_over, join, resolve
from ._transport import Sent, Transport
from ._waits import poll_one

# An idle socket takes so much without a wait.
LONE_BYTES_MAX = 8 << 10
PROMPT_SECONDS = 0.05


class SentLine(bytes):
    sent: list[Sent]
    """Empty once somebody has taken the try. That is atomic."""

    def take(self) -> Sent | None:
        try:
            return self.sent.pop()
        except IndexError:
            return None


class Lone:
    _loop: asyncio.AbstractEventLoop | None = None
    """While it waits there."""
    _handed: "tuple[Call[Any], asyncio.Future[None]] | None" = None

    def __init__(self, transport: Transport, data: bytes, sent: Sent) -> None:
        self._transport, self._sent, self._descriptor = transport, sent, sent.connection.socket.fileno()
        self.data = SentLine(data)
        self.data.sent = [sent]

    def block(self) -> dict[str, Any] | None:
        """The broker's result, or None if a batcher must go on."""
        return self._result() if poll_one(self._descriptor, PROMPT_SECONDS, False) else None

    async def wait(self, go_on: Callable[[bytes], Coroutine[Any, Any, Any]]) -> Any:
        """The broker's result, or what `go_on` has returned on the I/O thread."""
        loop = asyncio.get_running_loop()
        self._go_on, self._woken = go_on, loop.create_future()
        try:
            loop.add_reader(self._descriptor, resolve, self._woken, None)
        except NotImplementedError:
            return await join(*hand_over(go_on(self.data)))
        self._loop, self._timer = loop, loop.call_later(PROMPT_SECONDS, resolve, self._woken, None)
        try:
            await self._woken
        except asyncio.CancelledError:
            if self._handed:
                self._handed[0].cancel()
            raise
        finally:
            self._leave_loop()
        if self._handed:
            return await join(*self._handed)
        return self._result() or await join(*hand_over(go_on(self.data)))

    def make_way(self) -> None:
        """A later call of the same event loop must find this one in the batcher, to keep their order."""
        if self._loop is asyncio.get_running_loop() and not self._woken.cancelled():
            self._leave_loop()
            self._handed = hand_over(self._go_on(self.data))
            resolve(self._woken, None)

    def close(self) -> None:
        if self.data.sent and self.data.take():
            self._sent.connection.close()

    def _leave_loop(self) -> None:
        if self._loop:
            self._loop.remove_reader(self._descriptor)
            self._timer.cancel()
            self._loop = None

    def _result(self) -> dict[str, Any] | None:
        try:
            [result] = json.loads((self._sent.connection.peek_success() or b"").decode())["results"]
            found = {"id": result["id"], "duplicate": result["duplicate"]}
        except (ValueError, LookupError, TypeError):
            return None
        self.data.take()
        self._transport.finish(self._sent)
        return found
