"""Lets the acks of a steady trickle of messages share a request, and so a sync of the broker's disk."""

import asyncio

from ._io import io_loop, resolve
from ._process import now_ms

LINGER_MS = 8
REST_MS = 500


class Linger:
    """Acks wait only while half of the worker's places are free, and messages keep coming without them."""

    def __init__(self, concurrency: int) -> None:
        self._unsettled_max = concurrency // 2
        self._acked_ms = self._arrived_ms = self._rest_until_ms = 0.0
        self._misses = 0
        self._over: asyncio.Future[None] | None = None

    def note_arrival(self, unsettled: int) -> None:
        self._arrived_ms = now_ms()
        if self._over and unsettled >= self._unsettled_max:
            self._end()

    async def wait(self, unsettled: int) -> None:
        now, last_ms = now_ms(), self._acked_ms
        self._acked_ms = now
        if not self._over and unsettled < self._unsettled_max and self._rest_until_ms < now < last_ms + LINGER_MS:
            self._over = io_loop().create_future()
            self._timer = io_loop().call_later(LINGER_MS / 1_000, self._expire, now)
        if self._over:
            await self._over

    def _expire(self, begun_ms: float) -> None:
        # The next messages may be waiting for these acks, as in an ordered queue.
        self._misses = self._misses + 1 if self._arrived_ms < begun_ms + LINGER_MS / 2 else 0
        if self._misses > 1:
            self._rest_until_ms = now_ms() + REST_MS
        self._end()

    def _end(self) -> None:
        self._timer.cancel()
        if self._over:
            resolve(self._over, None)
        self._over = None
