"""Valid loads whose counts and sizes are drawn, up to each stated limit. A shape fills the broker, and gives what its clients then send."""

import json
import struct
from collections.abc import Callable
from contextlib import closing
from itertools import chain, cycle, islice
from random import Random
from typing import NamedTuple

from amqp_frames import consume, login, open_channel, publish, value
from limited import Client, Limited

FRAMES = "application/vnd.plimsoll.frames"
# What the broker allows a connection of HTTP/2.
STREAMS, STREAM_WINDOW, WINDOW, DATA = 128, 128 << 10, 256 << 10, 16 << 10


class Request(NamedTuple):
    method: str
    path: str
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()


class Load(NamedTuple):
    """The bytes of each connection. A client reads nothing."""

    name: str
    is_amqp: bool
    connections: list[bytes]


def http_1(request: Request) -> bytes:
    headers = "".join(f"{name}: {value}\r\n" for name, value in (("host", "localhost"), *request.headers))
    return f"{request.method} {request.path} HTTP/1.1\r\n{headers}content-length: {len(request.body)}\r\n\r\n".encode() + request.body


def http_2_frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def hpack_text(text: str) -> bytes:
    """RFC 7541, 5.1 and 5.2."""
    length, rest = [min(len(text), 127)], len(text) - 127
    while rest >= 0:
        length.append(rest & 127 | (128 if rest > 127 else 0))
        rest = rest >> 7 if rest > 127 else -1
    return bytes(length) + text.encode()


def http_2(requests: list[Request]) -> bytes:
    """A body that does not fit the windows stays incomplete."""
    frames, window = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", http_2_frame(4, 0, 0), http_2_frame(4, 1, 0)], WINDOW
    for stream, (verb, path, body, headers) in zip(range(1, 2 * STREAMS, 2), requests, strict=False):
        first = ((":method", verb), (":scheme", "http"), (":authority", "localhost"), (":path", path), ("content-length", str(len(body))))
        block = b"".join(b"\0" + hpack_text(name) + hpack_text(value) for name, value in (*first, *headers))
        frames.append(http_2_frame(1, 4 | (not body), stream, block))
        sent = body[: min(window, STREAM_WINDOW)]
        window -= len(sent)
        frames += [http_2_frame(0, start + DATA >= len(body), stream, sent[start : start + DATA]) for start in range(0, len(sent), DATA)]
    return b"".join(frames)


class Shapes:
    def __init__(self, limited: Limited, chance: Random) -> None:
        self.limited, self.chance = limited, chance
        length, count = self.size(3, 255), chance.choice([1, 10, 50, 50, 50, 300])
        self.queues = [str(number).rjust(length, "q") for number in range(count)]
        self.kind = chance.choice(["plain", "plain", "fair", "throttled"])

    def size(self, least: int, most: int) -> int:
        """Each order of magnitude is as likely as any other, and the bound comes often."""
        return most if self.chance.random() < 0.25 else round(least * (most / least) ** self.chance.random())

    def declare(self) -> None:
        throttles = [{"name": "all", "key": [], "limits": [{"count": 1_000_000, "per_ms": 1_000}]}] if self.kind == "throttled" else []
        settings = {"max_queue_depth": 0, "max_attempts": 0, "retry_delay_ms": 0, "lease_ms": 4_000}
        with closing(Client(self.limited)) as client:
            for queue in self.queues:
                client.ask("PUT", f"queue/{queue}", **settings, throttles=throttles)

    def headers(self, total: int = 3_500) -> dict[str, str]:
        """With two keys, up to the 4 KiB that a message may have."""
        count = self.size(1, total // 4)
        return {f"{number:x}": "v" * self.size(1, total // count - 3) for number in range(count)}

    def keys(self, count: int) -> list[dict[str, object]]:
        length, first = self.size(16, 255), self.chance.getrandbits(48)
        names = ["idempotency_key", *(["fairness_key"] if self.kind == "fair" else [])]
        return [dict.fromkeys(names, f"{first + number:x}".rjust(length, "k")) for number in range(count)]

    def frames(self, queue: str, count: int, length: int, headers: dict[str, str]) -> bytes:
        lines = (json.dumps({"queue": queue, "headers": headers} | keys).encode() for keys in self.keys(count))
        return b"".join(struct.pack("<II", len(line), length) + line + b"x" * length for line in lines)

    def backlog(self, length: int, headers: dict[str, str]) -> None:
        """Stores about as much as the memory limit, or as a load has time for. The broker may refuse some."""
        each = length + len(json.dumps(headers)) + 600
        count = min(self.limited.limit // (each + 40 * len(headers)), 20_000) // len(self.queues) + 1
        batch = min(count, 1_000, 1_000_000 // each)
        with closing(Client(self.limited)) as client:
            for queue in self.queues * (count // batch):
                body = self.frames(queue, batch, length, headers)
                assert client.send("POST /api/v1/messages", body, f"Content-Type: {FRAMES}\r\n").status in (200, 429)

    def over_http(self, name: str, requests: list[Request], most: int = 1_000) -> Load:
        """So many connections of either version repeat the requests."""
        count, each = self.size(10, most), self.chance.choice([0, self.size(1, STREAMS)])
        if each:
            different = [http_2(list(islice(cycle(requests), start, start + each))) for start in range(0, len(requests), each)]
        else:
            different = [http_1(request) for request in requests]
        way = f" with {each} streams of HTTP/2" if each else ""
        return Load(f"{count} connections{way}: {name}", False, list(islice(cycle(different), count)))

    def to_queues(self, verb: str, route: str, body: str = "") -> list[Request]:
        return [Request(verb, f"/api/v1/queue/{queue}/{route}", body.encode()) for queue in self.queues]

    def workers(self) -> Load:
        headers = self.headers()
        self.backlog(self.size(1, 2_000), headers)
        return self.over_http(f"receives, {len(headers)} headers", self.to_queues("POST", "receive", '{"max":128,"wait_ms":5000}'))

    def streams(self) -> Load:
        length, credit = self.size(1_000, 260_000), self.size(1, 10_000)
        self.backlog(length, {})
        return self.over_http(f"streams, credit {credit}, {length} bytes", self.to_queues("POST", "stream", f'{{"credit":{credit}}}'))

    def viewers(self) -> Load:
        length, path = self.size(1_000, 260_000), self.chance.choice(["", "", "/metrics", "/api/v1/queue", "/ui/"])
        self.backlog(length, {})
        requests = [Request("GET", path)] if path else self.to_queues("GET", "messages?max=32")
        return self.over_http(f"{path or 'peeks'}, {length} bytes", requests)

    def publishers(self) -> Load:
        length, headers = self.size(1, 260_000), self.headers()
        count = self.size(1, min(1_000, 4_000_000 // (length + len(json.dumps(headers)) + 1_000)))
        bodies = [self.frames(queue, count, length, headers) for queue in self.queues[:5]]
        requests = [Request("POST", "/api/v1/messages", body, (("content-type", FRAMES),)) for body in bodies]
        return self.over_http(f"publishes of {count}, {length} bytes, {len(headers)} headers", requests)

    def wide_json(self) -> Load:
        item = self.chance.choice(["0", "[]", '{"":0}', '"a"'])
        items = ",".join([item] * (self.size(4_000, 250_000) // (len(item) + 1)))
        verb, route, fields = self.chance.choice([("PATCH", "", '"throttles"'), ("POST", "/extend", '"receipts":["r"],"progress"')])
        request = Request(verb, f"/api/v1/queue/{self.queues[0]}{route}", f"{{{fields}:[{items}]}}".encode())
        return self.over_http(f"{verb} with {len(items)} bytes of {item}", [request], 300)

    def long_heads(self) -> Load:
        """Their bodies never end."""
        count, total = self.size(1, 50), self.size(1_000, 13_000)
        headers = tuple((f"x-{number}", "v" * (total // count)) for number in range(count))
        load = self.over_http(f"{count} headers of {total} bytes", [Request("POST", "/api/v1/ack", b"{" + b" " * 20_000, headers)], 3_000)
        shortened = load.connections[0][:-1]
        return load._replace(connections=[shortened] * len(load.connections))

    def channels(self) -> Load:
        """The channels of a connection take turns frame by frame."""
        length, count, headers = self.size(2_000, 250_000), self.size(10, 100), self.headers(self.size(100, 30_000))
        properties = b"\x20\0" + value(headers)[1:]
        numbers = range(1, 1 + self.size(2, min(1_000, 8_000_000 // (length + len(properties) + 12))))
        publishes = [publish(number, self.queues[0], properties, [bytes(length // 2)] * 2) for number in numbers]
        data = login() + b"".join(chain(map(open_channel, numbers), *zip(*publishes, strict=True)))
        return Load(f"{count} connections with {len(numbers)} channels, {length} bytes, {len(headers)} headers", True, [data] * count)

    def consumers(self) -> Load:
        length, count, numbers = self.size(100, 260_000), self.size(10, 1_000), range(1, 1 + self.size(1, 300))
        self.backlog(length, self.headers(200))
        pairs = zip(numbers, cycle(self.queues))
        data = login() + b"".join(open_channel(number) + consume(number, queue) for number, queue in pairs)
        return Load(f"{count} connections with {len(numbers)} consumers, {length} bytes", True, [data] * count)


SHAPES: list[Callable[[Shapes], Load]] = [
    Shapes.workers,
    Shapes.streams,
    Shapes.viewers,
    Shapes.publishers,
    Shapes.wide_json,
    Shapes.long_heads,
    Shapes.channels,
    Shapes.consumers,
]
