"""A TCP connection, with or without TLS. It belongs to no thread or event loop, and waits only until its deadline."""

import os
import socket
import ssl
from contextlib import suppress
from typing import Any

from ._process import now_ms, process
from ._waits import look_up, ready

# For a larger buffer, malloc maps and unmaps memory at each read.
READ_MAX = 96 << 10


class Socket:
    """Every failure is an OSError."""

    def __init__(self, plain: socket.socket) -> None:
        self.received = bytearray()
        self.is_open = True
        self.error: OSError | None = None
        """Why it is not open. What has arrived stays readable: the broker may refuse a large body without reading it, and say why."""
        self._plain = plain
        self._tls: ssl.SSLObject | None = None
        process().sockets.add(plain)

    @staticmethod
    async def open(host: str, port: int, tls: ssl.SSLContext | None, end_ms: float) -> "Socket":
        try:
            addresses = list(await look_up(host, port, end_ms - now_ms()))
        except UnicodeError as error:
            raise OSError(str(error)) from error
        while True:
            family, kind, protocol, _, address = addresses.pop(0)
            opened = None
            try:
                opened = Socket(socket.socket(family, kind, protocol))
                # A silent address must leave time for the others.
                opened.set_deadline(now_ms() + (end_ms - now_ms()) / (2 if addresses else 1))
                await opened._connect(address)
                addresses.clear()
                if tls:
                    opened.set_deadline(end_ms)
                    await opened._shake_hands(tls, host)
                return opened
            except BaseException as error:
                if opened:
                    opened.close()
                if not (addresses and isinstance(error, OSError)):
                    raise

    def set_deadline(self, end_ms: float) -> None:
        self._end_ms, self._is_late = end_ms, False

    def close(self) -> None:
        self.is_open = False
        with suppress(OSError):
            self._plain.close()

    def half_close(self) -> None:
        with suppress(OSError):
            self._plain.shutdown(socket.SHUT_WR)

    def is_quiet(self) -> bool:
        """Whether it is open, with nothing to read."""
        self._read()
        return self.is_open and not self.received

    async def send(self, data: bytes) -> bool:
        """False if the peer has answered or closed before all was sent."""
        rest = self._sealed(data)
        try:
            while rest := self._write(rest):
                await self._wait(or_writable=True)
                if not self.is_quiet():
                    return False
        except ConnectionError:
            return False
        return True

    def send_now(self, data: bytes) -> bool:
        """Whether all of it has left without a wait."""
        try:
            return not self._write(self._sealed(data))
        except OSError:
            return False

    def fileno(self) -> int:
        return self._plain.fileno()

    def _sealed(self, data: bytes) -> memoryview:
        if self._tls:
            self._tls.write(data)
            data = self._outgoing.read()
        return memoryview(data)

    async def receive(self) -> None:
        await self._wait()
        self._read()

    async def _wait(self, or_writable: bool = False) -> None:
        # After the deadline there is one more look, because this process may have been the slow one.
        left_ms = max(self._end_ms - now_ms(), 0)
        if self._is_late or not await ready(self._plain, left_ms, or_writable):
            raise TimeoutError("timed out")
        self._is_late = not left_ms

    async def _connect(self, address: Any) -> None:
        self._plain.setblocking(False)
        self._plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(BlockingIOError, InterruptedError):
            self._plain.connect(address)
        await self._wait(or_writable=True)
        if code := self._plain.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))

    async def _shake_hands(self, context: ssl.SSLContext, host: str) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host.encode())
        while True:
            with suppress(ssl.SSLWantReadError):
                tls.do_handshake()
                # Its last message goes out with the first request.
                self._tls = tls
                return
            if not self.is_open:
                raise self.error or ConnectionError("the connection was closed")
            await self.send(self._outgoing.read())
            await self.receive()
            self._incoming.write(self.received)
            self.received.clear()

    def _write(self, data: memoryview) -> memoryview:
        try:
            return data[self._plain.send(data) :]
        except BlockingIOError:
            return data

    def _read(self) -> None:
        try:
            data = self._plain.recv(READ_MAX)
            if data and self._tls:
                self._incoming.write(data)
                while data := self._tls.read(1 << 14):
                    self.received += data
            self.received += data
            self.is_open &= bool(data)
        except (BlockingIOError, ssl.SSLWantReadError):
            pass
        except OSError as error:
            self.is_open, self.error = False, error
