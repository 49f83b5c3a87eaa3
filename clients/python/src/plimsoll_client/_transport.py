"""Sends requests, and repeats those that fail."""

import random
import re
import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal, NamedTuple
from urllib.parse import SplitResult

from ._addresses import Addresses
from ._credentials import Reloading
from ._errors import PlimsollError
from ._http import Connection, Head
from ._outage import OutageLog
from ._pool import Pool
from ._process import now_ms
from ._response import read_response
from ._retry import Retry
from ._turns import Place, Turns
from ._values import encode_request
from ._waits import sleep, warn

Lane = Literal["publish", "settle", "other"]
# The most connections for each kind of request, so that one kind never holds up another.
LANES: dict[Lane, int] = {"publish": 16, "settle": 8, "other": 8}
CONNECT_MAX_MS = 10_000
# The last try is due at the timeout. It is still made after so short a wait for a connection.
BRIEF_MS = 250
# The broker writes this header with extra spaces, which an HTTP proxy does not keep.
DIRECT = "plimsoll-direct:   yes"
CERTIFICATE_ALERT = re.compile("ALERT_(.*CERTIFICATE|UNKNOWN_CA|ACCESS_DENIED|DECRYPT_ERROR)")


class Sent(NamedTuple):
    """A try that has left, and whose response is unread."""

    connection: Connection
    turn: int
    address: int
    authorization: str
    at_ms: float


@dataclass
class Request:
    path: str
    body: bytes
    result_field: str
    method: str = "POST"
    content_type: str = "application/json"
    lane: Lane | None = "other"
    """None if the caller itself limits how many it sends at once."""
    wait_ms: float = 0
    """How long the broker is asked to wait."""
    is_stream: bool = False
    sent: Sent | None = None
    headers: str = ""
    """Further lines of its head."""


class Stream(NamedTuple):
    connection: Connection
    head: Head
    on_broken: Callable[[PlimsollError], None]


class Reply(NamedTuple):
    fields: dict[str, Any]
    headers: dict[str, str]
    stream: Stream | None = None
    """None also behind a proxy, which might buffer it."""


class Poll:
    """Lets a worker end a request that may be leasing messages, and so must not be cancelled."""

    connection: Connection | None = None
    is_stopped = False


class Transport:
    fake: ClassVar[Callable[[str, str, bytes], Awaitable[tuple[int, dict[str, Any]]]] | None] = None
    """Answers in place of any broker, in tests."""

    def __init__(
        self, urls: Sequence[SplitResult], authorization: Reloading[str], tls: Reloading[ssl.SSLContext] | None, outage: OutageLog
    ) -> None:
        self._outage = outage
        self.urls = frozenset(url._replace(path=url.path.rstrip("/")) for url in urls)
        self._addresses = Addresses(len(urls))
        self._authorization = authorization
        self._pools = [Pool(url, tls) for url in urls]
        self._lanes = {lane: Turns(limit) for lane, limit in LANES.items()}
        self._silent_since_ms: float | None = None

    def close(self) -> None:
        for pool in self._pools:
            pool.close()

    def send_now(self, request: Request) -> Sent | None:
        """Begins a try if that needs no wait. `attempt` can go on with it."""
        turn, index = self._addresses.pick(())
        if Transport.fake or self._silent_since_ms:
            return None
        pool, authorization = self._pools[index], self._authorization.get()
        if connection := pool.take_idle():
            connection.is_reusable = False
            if connection.socket.send_now(_encode(pool.url, request, authorization)):
                return Sent(connection, turn, index, authorization, now_ms())
            connection.close()
        return None

    def finish(self, sent: Sent) -> None:
        """For a try whose success the caller has seen."""
        sent.connection.socket.received.clear()
        sent.connection.is_reusable = sent.connection.socket.is_open
        self._pools[sent.address].release(sent.connection)

    async def send(self, request: Request | Callable[[], Request], retry: Retry, poll: Poll | None = None) -> Reply:
        """Raises the last error when `retry` gives up or `poll` is stopped. A function makes the request anew for each try."""
        while True:
            sent_ms, current = now_ms(), request() if callable(request) else request
            try:
                return await self.attempt(current, retry, poll)
            except PlimsollError as error:
                pause_ms = retry.pause_ms(error, sent_ms, now_ms(), random.random())
                if pause_ms is None or (poll and poll.is_stopped):
                    retry.final(error)
                    raise
                await self.pause(current.path, error, pause_ms)

    def announce_retry(self, path: str, error: PlimsollError, how: str) -> None:
        if not self._outage.covers(error):
            warn(f"{path}: {error.message}; {how}")

    def announce_pause(self, path: str, error: PlimsollError, ms: float) -> None:
        self.announce_retry(path, error, f"next try in {int(ms)} ms")

    async def pause(self, path: str, error: PlimsollError, ms: float) -> None:
        self.announce_pause(path, error, ms)
        await sleep(ms)

    async def attempt(self, request: Request, retry: Retry, poll: Poll | None = None) -> Reply:
        """Sends the request once, when its lane has room."""
        if not request.lane or request.sent:
            return await self._try_addresses(request, retry, poll)
        lane, place = self._lanes[request.lane], Place()
        try:
            if not lane.join(place):
                await self._wait_for_room(lane, place, retry)
            return await self._try_addresses(request, retry, poll)
        finally:
            lane.leave(place)

    async def _wait_for_room(self, lane: Turns, place: Place, retry: Retry) -> None:
        asked_ms = now_ms()

        def excused_ms() -> float:
            """The wait for a connection counts against the timeout only while the broker is silent."""
            return max((self._silent_since_ms or now_ms()) - asked_ms, 0)

        def is_late(extra_ms: float = 0) -> bool:
            return bool(self._silent_since_ms) and now_ms() - asked_ms > BRIEF_MS and retry.left_ms(now_ms()) + extra_ms < 0

        has_turn = await lane.wait(place, lambda: is_late(excused_ms()))
        retry.postpone(excused_ms())
        if not has_turn or is_late():
            urls = " or ".join(pool.url.geturl() for pool in self._pools)
            raise PlimsollError("CONNECTION_FAILED", f"no response from {urls} to earlier requests")

    async def _try_addresses(self, request: Request, retry: Retry, poll: Poll | None) -> Reply:
        if Transport.fake:
            if request.is_stream:
                return Reply({}, {})
            status, fields = await Transport.fake(request.method, request.path, request.body)
            return Reply(read_response(status, {}, encode_request(fields), request.result_field), {})
        tried: set[int] = set()
        while True:
            if request.sent:
                _, turn, index, authorization, _ = request.sent
            else:
                turn, index = self._addresses.pick(tried)
                authorization = self._authorization.get()
            begun_ms = now_ms()
            try:
                reply = await self._exchange(turn, self._pools[index], request, authorization, retry, poll)
                # An empty reply may come from a proxy whose broker is away.
                if reply.fields or reply.stream:
                    self._outage.note(begun_ms)
                return reply
            except PlimsollError as error:
                # A stop breaks the connection to a healthy node too.
                if poll and poll.is_stopped:
                    raise
                is_token_refused = error.status == 401 or error.code == "TOO_MANY_FAILED_LOGINS"
                if is_token_refused and authorization != self._authorization.get():
                    continue
                tried.add(index)
                self._note_failure(turn, self._pools[index], begun_ms, error)
                retry.note_outage(error, now_ms())
                if not self._addresses.goes_on_at_once(tried, error) or retry.is_overdue(now_ms()):
                    raise
                self.announce_retry(request.path, error, "trying the next address")

    def _note_failure(self, turn: int, pool: Pool, begun_ms: float, error: PlimsollError) -> None:
        self._outage.note(begun_ms, error)
        self._addresses.note_failure(turn, error)
        if error.status is None:
            # A proxy that has forgotten one connection has forgotten the idle ones too.
            pool.close()

    async def _exchange(self, turn: int, pool: Pool, request: Request, authorization: str, retry: Retry, poll: Poll | None) -> Reply:
        begun_ms, is_sent = now_ms(), False
        end_ms = begun_ms + retry.response_ms(begun_ms, request.wait_ms)
        connection, sent, request.sent = None, request.sent, None
        try:
            connection = sent.connection if sent else await pool.take(min(end_ms, begun_ms + CONNECT_MAX_MS))
            connection.socket.set_deadline(end_ms)
            if request.is_stream:
                head = await connection.request(_encode(pool.url, Request("/healthz", b"", "", "GET"), authorization))
                await connection.body(head)
                if DIRECT not in head.text or not connection.is_reusable:
                    return Reply({}, {})
            is_sent = True
            if poll:
                poll.connection = connection
            head = await (connection.head() if sent else connection.request(_encode(pool.url, request, authorization)))
            self._silent_since_ms = None
            if request.is_stream and head.status == 200:
                stream, connection = Stream(connection, head, lambda error: self._note_failure(turn, pool, begun_ms, error)), None
                return Reply({}, head.headers, stream)
            body = await connection.body(head)
        except OSError as cause:
            self._silent_since_ms = self._silent_since_ms or begun_ms
            raise _no_response(pool.url, cause, is_sent) from cause
        finally:
            if poll:
                poll.connection = None
            if connection:
                pool.release(connection)
        return Reply(read_response(head.status, head.headers, body, request.result_field), head.headers)


def _encode(url: SplitResult, request: Request, authorization: str) -> bytes:
    head = f"{request.method} {url.path.rstrip('/')}{request.path} HTTP/1.1\r\nHost: {url.netloc}\r\n{authorization}"
    # A proxy that decodes a name could lead to another queue. With this the broker notices that.
    if "%" in (path := request.path.partition("?")[0]):
        head += f"Intended-Path: {path}\r\n"
    if request.method != "GET":
        head += f"Content-Type: {request.content_type}\r\nContent-Length: {len(request.body)}\r\n"
    return f"{head}{request.headers}\r\n".encode() + request.body


def _no_response(url: SplitResult, cause: OSError, is_sent: bool) -> PlimsollError:
    # In TLS 1.3 the client's certificate is refused after the handshake, but before any request is read.
    is_refused = isinstance(cause, ssl.SSLError) and bool(CERTIFICATE_ALERT.search(str(cause)))
    # A broker that stops during the handshake causes an SSLError too, but of another class.
    is_mismatch = is_refused or (not is_sent and type(cause) in (ssl.SSLError, ssl.SSLCertVerificationError))
    advice = "; it wants a valid client certificate (cert_file, key_file)" if is_refused else ""
    text = f"no response from {url.geturl()}: {str(cause) or type(cause).__name__}{advice}"
    error = PlimsollError("TLS_FAILED" if is_mismatch else "CONNECTION_FAILED", text)
    error.outcome_unknown = is_sent and not is_mismatch
    return error
