"""The worker command's liveness check. It answers on the loop that extends the leases, and never asks the broker."""

import asyncio
from contextlib import closing, suppress

REQUEST_SECONDS = 5


async def answer_probe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, EOFError, asyncio.LimitOverrunError, asyncio.TimeoutError, asyncio.CancelledError):
        head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), REQUEST_SECONDS)
        status = b"200 OK" if head.split()[1:2] == [b"/healthz"] else b"404 Not Found"
        writer.write(b"HTTP/1.1 %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status)
