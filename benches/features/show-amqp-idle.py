#!/usr/bin/env python3
"""Measures the memory of idle connections of AMQP, each with a channel, in a broker on loopback that takes the user guest.

    benches/features/show-amqp-idle.py PORT PID [COUNT]

It opens 10,000 by default. The broker must allow so many: `ulimit -n 20000`, and for Plimsoll `--set http.connections=12000`.
"""

import re
import resource
import socket
import struct
import sys
import time
from contextlib import ExitStack
from pathlib import Path


def method(channel: int, class_id: int, method_id: int, fields: bytes) -> bytes:
    return struct.pack(">BHIHH", 1, channel, 4 + len(fields), class_id, method_id) + fields + b"\xce"


# Each is answered by one frame.
STEPS = [
    b"AMQP\0\0\x09\x01",
    method(0, 10, 11, b"\0\0\0\0\x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US"),
    method(0, 10, 31, struct.pack(">HIH", 2047, 131072, 0)) + method(0, 10, 40, b"\x01/\0\0"),
    method(1, 20, 10, b"\0"),
]


def resident_mib(pid: int) -> float:
    found = re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert found
    return int(found[1]) / 1024


def main(port: int, pid: int, count: int = 10_000) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    before = resident_mib(pid)
    with ExitStack() as connections:
        for _ in range(count):
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", port), 30))
            for step in STEPS:
                connection.sendall(step)
                size = int.from_bytes(connection.recv(7, socket.MSG_WAITALL)[3:], "big")
                answer = connection.recv(size + 1)
            assert answer.startswith(struct.pack(">HH", 20, 11)), answer
        time.sleep(10)
        after = resident_mib(pid)
    print(f"{before:.0f} MiB without and {after:.0f} MiB with {count:,} connections: {(after - before) * 1024 / count:.1f} KiB for each")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
