"""What Python tests and measurements share: processes, a broker, HTTP, and waiting. It needs Python 3.10 and no packages."""

import asyncio
import base64
import json
import os
import queue
import random
import re
import signal
import socket
import ssl
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

T = TypeVar("T")
# Only a failing test waits this long.
DEADLINE_SECONDS = 30
NDJSON = "Content-Type: application/x-ndjson\r\n"
CONTENT_LENGTH = re.compile(rb"content-length: (\d+)")


def until(condition: Callable[[], object], seconds: float = DEADLINE_SECONDS) -> None:
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, "the condition never came true"
        time.sleep(0.01)


async def comes_true(condition: Callable[[], Awaitable[object]], seconds: float = DEADLINE_SECONDS) -> bool:
    """The same for asyncio. The caller says what did not come true."""
    end = time.monotonic() + seconds
    while not await condition():
        if time.monotonic() >= end:
            return False
        await asyncio.sleep(0.1)
    return True


def noise(length: int, seed: int | str | None = None) -> bytes:
    """A payload that takes its whole length on the disk. Make one for each message: the engine also compresses what records share."""
    return os.urandom(length) if seed is None else random.Random(seed).randbytes(length)


def noise_text(length: int, seed: int | str | None = None) -> str:
    """The same as text that JSON need not escape. LZ4 gains only by repeats, so base64 does not compress either."""
    return base64.b64encode(noise(length * 3 // 4 + 1, seed)).decode()[:length]


def clear_environment() -> None:
    """Keeps the user's settings away from the programs of a test."""
    for name in [name for name in os.environ if name.startswith("PLIMSOLL_")]:
        del os.environ[name]


class Response(NamedTuple):
    status: int
    head: bytes
    body: bytes

    def expect_success(self) -> "Response":
        assert self.status < 300, (self.status, self.body.decode(errors="replace"))
        return self

    def json(self) -> Any:
        return json.loads(self.expect_success().body or b"null")


def _request(host: str, token: str | None, line: str, body: object, headers: str) -> bytes:
    content = body if isinstance(body, bytes) else json.dumps(body).encode()
    headers += f"Authorization: Bearer {token}\r\n" if token else ""
    return f"{line} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len(content)}\r\n{headers}\r\n".encode() + content


def _body_length(head: bytes) -> int:
    return int(found[1]) if (found := CONTENT_LENGTH.search(head)) else 0


class Connection:
    """HTTP/1.1 to a broker. It does far less than http.client, whose time would hide the broker's in a measurement."""

    def __init__(self, url: str, token: str | None, ca_file: str | None, timeout: float | None) -> None:
        parts = urlsplit(url)
        self._host, self.token = parts.netloc, token
        self._socket = socket.create_connection((parts.hostname, parts.port or 80), timeout)
        if ca_file:
            self._socket = ssl.create_default_context(cafile=ca_file).wrap_socket(self._socket, server_hostname=parts.hostname)

    def send(self, line: str, body: object = b"", headers: str = "") -> Response:
        """`line` is like "GET /metrics", a body that is not bytes is sent as JSON, and each header ends with CRLF."""
        self._socket.sendall(_request(self._host, self.token, line, body, headers))
        received = self._receive()
        while b"\r\n\r\n" not in received:
            received += self._receive()
        head, _, first = received.partition(b"\r\n\r\n")
        content, length = bytearray(first), _body_length(head)
        while len(content) < length:
            content += self._receive()
        return Response(int(head[9:12]), head, bytes(content))

    def _receive(self) -> bytes:
        if received := self._socket.recv(1 << 16):
            return received
        raise ConnectionResetError("the broker closed the connection")

    def close(self) -> None:
        self._socket.close()


class AsyncConnection:
    """The same for asyncio, without TLS. It connects at its first request, and again after the broker has said that it closes."""

    def __init__(self, url: str, token: str | None = None) -> None:
        self._url, self.token = urlsplit(url), token
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        self._streams = self._streams or await asyncio.open_connection(self._url.hostname, self._url.port)
        return self._streams

    async def send(self, line: str, body: object = b"", headers: str = "") -> Response:
        reader, writer = await self.open()
        # After an error or a cancellation, the response would pass for that of the next request.
        self._streams = None
        try:
            writer.write(_request(self._url.netloc, self.token, line, body, headers))
            head = await reader.readuntil(b"\r\n\r\n")
            content = await reader.readexactly(_body_length(head))
            self._streams = None if b"connection: close" in head else (reader, writer)
        finally:
            if not self._streams:
                writer.transport.abort()
        return Response(int(head[9:12]), head, content)


class Program:
    """A process whose output is read line by line. Its standard error is appended to `log`, or to a temporary file."""

    def __init__(self, command: Sequence[str | Path], environment: Mapping[str, str] | None = None, log: str | None = None) -> None:
        self._log = open(log, "ab") if log else tempfile.NamedTemporaryFile()
        environment = {**os.environ, **(environment or {})}
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, env=environment)
        self._lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout
        with self.process.stdout as lines:
            for line in lines:
                self._lines.put(line.decode())
        self._lines.put(None)

    def line(self, seconds: float = DEADLINE_SECONDS) -> str:
        with suppress(queue.Empty):
            if line := self._lines.get(timeout=seconds):
                return line
        raise AssertionError(f"the program printed nothing more; its log ends with:\n{self.log()[-2000:]}")

    def event(self, seconds: float = DEADLINE_SECONDS) -> Any:
        return json.loads(self.line(seconds))

    def log(self) -> str:
        return Path(self._log.name).read_text(errors="replace")

    def release(self) -> None:
        """Ends its input, which lets the handlers of a client's driver go on."""
        assert self.process.stdin
        self.process.stdin.close()

    def pause(self) -> None:
        """Returns when all its threads have stopped. After the signal they go on until one of them is scheduled to take it."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def exit_code(self) -> int:
        return self.process.wait(DEADLINE_SECONDS)

    def processor_seconds(self) -> float:
        """Of all threads, also those that have ended: clock_getcpuclockid(3)."""
        return time.clock_gettime((~self.process.pid << 3) | 2)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.release()
        self._log.close()


def serve(command: Sequence[str], data: str | Path, *flags: str | Path, **options: Any) -> Program:
    """Starts a broker, and does not wait for it. `command` ends with its program. The options are those of Program."""
    return Program([*command, "serve", "--json", "--data", data, *flags], **options)


def make_certificate(directory: Path, name: str = "IP:127.0.0.1") -> None:
    """Writes ca.pem, and cert.pem with key.pem for this name."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 "
    for arguments in (
        "-subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign",
        "-subj /CN=broker -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key"
        f" -addext subjectAltName={name} -addext basicConstraints=CA:FALSE",
    ):
        subprocess.run((request + arguments).split(), cwd=directory, check=True, capture_output=True)


class Broker:
    """A broker in a temporary directory. The command is PLIMSOLL unless one is given. A secure one has TLS and needs a token."""

    def __init__(
        self, *command: str, flags: Sequence[str] = (), secure: bool = False, prepare: Callable[[Path], None] | None = None
    ) -> None:
        """`prepare` gets the path of the data directory before the first start."""
        self._scratch = tempfile.TemporaryDirectory()
        self.directory = Path(self._scratch.name)
        self.token: str | None = None
        self.ca_file = str(self.directory / "ca.pem") if secure else None
        # While the broker is down, this keeps other processes off its port. It does not listen, so connections are refused.
        self._port = socket.socket()
        self._port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._port.bind(("127.0.0.1", 0))
        address, settings = f"127.0.0.1:{self._port.getsockname()[1]}", self.directory / "plimsoll.toml"
        tls = f'tls = {{ cert = "{self.directory}/cert.pem", key = "{self.directory}/key.pem" }}\n' if secure else ""
        settings.write_text(f'[[listen]]\naddress = "{address}"\n{tls}')
        self._command, self._flags = command or [os.environ["PLIMSOLL"]], ["--settings", str(settings), *flags]
        if secure:
            make_certificate(self.directory)
        if prepare:
            prepare(self.directory / "data")
        self.start()
        if secure:
            self.token = self.create_token(rights=["admin"])["token"]

    def start(self) -> None:
        self.program = serve(self._command, self.directory / "data", *self._flags)
        try:
            self.url: str = self.program.event()["url"]
        except BaseException:
            self.program.close()
            raise

    def connect(self, timeout: float | None = DEADLINE_SECONDS) -> Connection:
        return Connection(self.url, self.token, self.ca_file, timeout)

    def send(self, line: str, body: object = b"", headers: str = "") -> Response:
        with closing(self.connect()) as connection:
            return connection.send(line, body, headers)

    def ask(self, method: str, path: str, **fields: object) -> Any:
        return self.send(f"{method} /api/v1/{path}", fields or b"").json()

    def create_token(self, **fields: object) -> Any:
        return self.ask("POST", "tokens", **fields)

    def close(self) -> None:
        self.program.close()
        self._port.close()
        self._scratch.cleanup()


def bootstrap(program: str) -> list[str]:
    """The flags that let a program start a new cluster. Earlier releases need none."""
    usage = subprocess.run([program, "serve", "--help"], check=True, capture_output=True, text=True).stdout
    return ["--bootstrap"] if "--bootstrap" in usage else []


def start_cluster(
    program: str,
    stack: ExitStack,
    *more: str,
    prepare: Callable[[Path], None] | None = None,
    command: Callable[[str], list[str]] = lambda program: [program],
) -> list[Broker]:
    """`command` gives the command that runs the program, once for each node."""
    secret = stack.enter_context(tempfile.NamedTemporaryFile("w"))
    print(os.urandom(32).hex(), file=secret, flush=True)
    nodes: list[Broker] = []
    flags = ["--secret-file", secret.name, *more]
    for _ in range(3):
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        own = ["--cluster", address, *([] if nodes else bootstrap(program))]
        nodes.append(stack.enter_context(closing(Broker(*command(program), flags=flags + own, prepare=prepare))))
        flags += ["--join", address]
    subprocess.run([program, "cluster", "status", "--wait", "--timeout", "40s", "--url", nodes[0].url], check=True, capture_output=True)
    return nodes


async def turns(rounds: int, turn: Callable[[bool], Awaitable[T]]) -> list[tuple[T, T]]:
    """Pairs of results, of turn(False) and turn(True). Which comes first alternates."""
    pairs = []
    for nth in range(rounds):
        pair = {is_on: await turn(is_on) for is_on in (nth % 2 == 0, nth % 2 == 1)}
        pairs.append((pair[False], pair[True]))
    return pairs


def summary(values: Iterable[float]) -> str:
    """The median, with quartiles."""
    low, middle, high = statistics.quantiles(values, n=4, method="inclusive")
    return f"{middle:.3f} ({low:.3f} to {high:.3f})"
