"""Opens connections to one broker, and keeps idle ones."""

import os
import selectors
import ssl
import time
from collections import deque
from contextlib import suppress
from http.client import HTTPConnection, HTTPSConnection

# The broker closes an idle connection after 60 s.
IDLE_SECONDS = 30


class Pool:
    """Needs no lock, because each use of the deque is atomic. A fork could copy a lock while it is held."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self._address = address
        self._tls = tls
        self._idle: deque[tuple[HTTPConnection, int, float]] = deque()

    def take(self) -> HTTPConnection:
        """Returns an idle connection, or one that is not connected yet."""
        with suppress(IndexError):
            while True:
                connection, process, since = self._idle.pop()
                # A forked child must not read its parent's responses.
                if process == os.getpid() and time.monotonic() - since < IDLE_SECONDS and _is_open(connection):
                    return connection
                connection.close()
        return HTTPSConnection(self._address, context=self._tls) if self._tls else HTTPConnection(self._address)

    def keep(self, connection: HTTPConnection) -> None:
        self._idle.append((connection, os.getpid(), time.monotonic()))

    def close(self) -> None:
        with suppress(IndexError):
            while True:
                self._idle.pop()[0].close()


def _is_open(connection: HTTPConnection) -> bool:
    if connection.sock is None:
        return False
    # An idle connection becomes readable when its peer closes it.
    with selectors.DefaultSelector() as selector:
        selector.register(connection.sock, selectors.EVENT_READ)
        return not selector.select(0)
