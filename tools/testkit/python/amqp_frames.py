"""What a client of AMQP 0-9-1 sends, as bytes: for loads that must not wait for a reply."""

import struct

METHOD, HEADER, BODY = 1, 2, 3


def short(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def long(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def value(item: object) -> bytes:
    match item:
        case bool():
            return b"t" + bytes([item])
        case int():
            return b"I" + struct.pack(">i", item)
        case str():
            return b"S" + long(item.encode())
        case list():
            return b"A" + long(b"".join(map(value, item)))
        case dict():
            return b"F" + long(b"".join(short(name) + value(field) for name, field in item.items()))
        case _:
            return b"V"


def frame(kind: int, channel: int, payload: bytes) -> bytes:
    return struct.pack(">BH", kind, channel) + long(payload) + b"\xce"


def method(channel: int, name: tuple[int, int], fields: bytes) -> bytes:
    return frame(METHOD, channel, struct.pack(">HH", *name) + fields)


def login() -> bytes:
    """As a guest, with the most channels and the largest frames."""
    start = method(0, (10, 11), long(b"") + short("PLAIN") + long(b"\0guest\0guest") + short("en_US"))
    tuning = method(0, (10, 31), struct.pack(">HIH", 2_047, 131_072, 0))
    return b"AMQP\0\0\x09\x01" + start + tuning + method(0, (10, 40), short("/") + b"\0\0")


def open_channel(channel: int) -> bytes:
    """With confirms."""
    return method(channel, (20, 10), b"\0") + method(channel, (85, 10), b"\0")


def consume(channel: int, queue: str) -> bytes:
    return method(channel, (60, 20), b"\0\0" + short(queue) + short("worker") + b"\0" + long(b""))


def publish(channel: int, queue: str, properties: bytes, parts: list[bytes]) -> list[bytes]:
    """Its frames, with one for each part of the body."""
    header = frame(HEADER, channel, struct.pack(">HHQ", 60, 0, sum(map(len, parts))) + properties)
    return [method(channel, (60, 40), b"\0\0\0" + short(queue) + b"\0"), header, *(frame(BODY, channel, part) for part in parts)]
