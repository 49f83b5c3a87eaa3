"""Ends retries and long polls from another thread."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress


class Stop(threading.Event):
    """An event that also closes the sending side of the sockets that it watches.

    The broker then ends a long poll without leasing anything. A response that is already on its way can still be read,
    so no message has to wait for the end of its lease.
    """

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.Lock()
        self._sockets: set[socket.socket] = set()

    def set(self) -> None:
        with self._lock:
            super().set()
            for watched in self._sockets:
                _half_close(watched)

    @contextmanager
    def watching(self, watched: socket.socket) -> Iterator[None]:
        with self._lock:
            self._sockets.add(watched)
            if self.is_set():
                _half_close(watched)
        try:
            yield
        finally:
            with self._lock:
                self._sockets.remove(watched)


def _half_close(watched: socket.socket) -> None:
    with suppress(OSError):
        # SSLSocket.shutdown would also stop decrypting what is still to be read.
        socket.socket.shutdown(watched, socket.SHUT_WR)
