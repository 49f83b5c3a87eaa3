"""Opens connections to one broker, and keeps idle ones."""

import ssl
from contextlib import suppress
from urllib.parse import SplitResult

from ._credentials import Reloading
from ._http import Connection
from ._process import now_ms
from ._socket import Socket

# The broker closes an idle connection after 60 s.
IDLE_MS = 30_000


class Pool:
    """Needs no lock, because each use of the list is atomic."""

    def __init__(self, url: SplitResult, tls: Reloading[ssl.SSLContext] | None) -> None:
        self.url = url
        self._tls = tls if url.scheme == "https" else None
        self._idle: list[tuple[Connection, float]] = []

    def take_idle(self) -> Connection | None:
        while True:
            try:
                connection, since_ms = self._idle.pop()
            except IndexError:
                return None
            if now_ms() - since_ms < IDLE_MS and connection.socket.is_quiet():
                return connection
            connection.close()

    async def take(self, end_ms: float) -> Connection:
        if connection := self.take_idle():
            return connection
        port = self.url.port or (443 if self._tls else 80)
        return Connection(await Socket.open(self.url.hostname or "", port, self._tls.get() if self._tls else None, end_ms))

    def release(self, connection: Connection) -> None:
        if connection.is_reusable:
            self._idle.append((connection, now_ms()))
        else:
            connection.close()

    def close(self) -> None:
        with suppress(IndexError):
            while True:
                self._idle.pop()[0].close()

    def __del__(self) -> None:
        self.close()
