"""One HTTP/1.1 connection. The standard library's client cannot be awaited, and has no deadline for a whole response."""

import re
from collections.abc import Callable
from typing import NamedTuple

from ._socket import Socket

HEAD_MAX = 64 << 10
# The longest response has a payload of 32 MiB, which JSON can double.
BODY_MAX = 80 << 20
STATUS_LINE = re.compile(r"HTTP/1\.([01]) (\d{3})")


class Head(NamedTuple):
    status: int
    headers: dict[str, str]
    """Names are in lower case, and repeated headers are joined with commas."""
    text: str


class Connection:
    """Every failure is an OSError."""

    def __init__(self, socket: Socket) -> None:
        self.is_reusable = False
        """A whole response was read."""
        self.socket = socket
        self._keeps_alive = True

    def close(self) -> None:
        self.is_reusable = False
        self.socket.close()

    def half_close(self) -> None:
        """Makes the broker end a long poll without leasing anything. A response that is already on its way can still be read."""
        self._keeps_alive = False
        self.socket.half_close()

    async def request(self, data: bytes) -> Head:
        self.is_reusable = False
        if not await self.socket.send(data):
            self._keeps_alive = False
        return await self.head()

    def peek_success(self) -> bytes | None:
        """The body, if just one whole success has arrived whose headers need no attention. It stays unread."""
        self.socket.is_quiet()
        head, _, body = bytes(self.socket.received).partition(b"\r\n\r\n")
        head = head.lower() + b"\r\n"
        if b"ratelimit" in head or b"close" in head or b"transfer-encoding" in head:
            return None
        return body if head.startswith(b"http/1.1 20") and b"\ncontent-length: %d\r" % len(body) in head else None

    async def head(self) -> Head:
        while True:
            text = (await self._until(b"\r\n\r\n")).decode("latin-1")
            if not (start := STATUS_LINE.match(text)):
                raise ConnectionError(f"the response is not HTTP: {text[:40]!r}")
            if start[2] >= "200":
                break
        headers: dict[str, str] = {}
        for line in text.split("\r\n")[1:-2]:
            name, _, value = line.partition(":")
            name, value = name.lower(), value.strip()
            headers[name] = f"{headers[name]}, {value}" if name in headers else value
        self._keeps_alive &= start[1] == "1" and "close" not in headers.get("connection", "").lower()
        return Head(int(start[2]), headers, text)

    async def read(self, head: Head, take: Callable[[bytes], None]) -> None:
        """Passes the body on as it arrives."""
        if "chunked" in head.headers.get("transfer-encoding", "").lower():
            while length := _length((await self._until(b"\r\n")).partition(b";")[0], 16):
                take((await self._exactly(length + 2))[:-2])
            while await self._until(b"\r\n") != b"\r\n":
                pass
        elif "content-length" in head.headers:
            take(await self._exactly(_length(head.headers["content-length"], 10)))
        elif head.status not in (204, 304):
            while self.socket.received or self.socket.is_open:
                take(await self._exactly(len(self.socket.received)))
                if self.socket.is_open:
                    await self.socket.receive()
            if self.socket.error:
                raise self.socket.error
        self.is_reusable = self.socket.is_open and self._keeps_alive

    async def body(self, head: Head) -> bytes:
        def take(piece: bytes) -> None:
            whole.extend(piece)
            if len(whole) > BODY_MAX:
                raise ConnectionError("the response is too long")

        if "content-length" in head.headers and "transfer-encoding" not in head.headers:
            data = await self._exactly(_length(head.headers["content-length"], 10))
            self.is_reusable = self.socket.is_open and self._keeps_alive
            return data
        whole = bytearray()
        await self.read(head, take)
        return bytes(whole)

    async def _until(self, end: bytes) -> bytes:
        while (at := self.socket.received.find(end)) < 0:
            if len(self.socket.received) > HEAD_MAX:
                raise ConnectionError("the response is not HTTP")
            await self._receive()
        return await self._exactly(at + len(end))

    async def _exactly(self, length: int) -> bytes:
        while len(self.socket.received) < length:
            await self._receive()
        data = bytes(self.socket.received[:length])
        del self.socket.received[:length]
        return data

    async def _receive(self) -> None:
        if not self.socket.is_open:
            raise self.socket.error or ConnectionError("the connection was closed")
        await self.socket.receive()


def _length(text: str | bytes, base: int) -> int:
    try:
        if 0 <= (length := int(text, base)) <= BODY_MAX:
            return length
    except ValueError:
        pass
    raise ConnectionError("the response has a wrong length")
