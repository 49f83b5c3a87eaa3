#!/usr/bin/env python3
"""Measures what many queues and idle consumers cost.

    benches/features/show-many-queues.py target/release/plimsoll [QUEUES]

It restarts a broker with 1,000 and with 10,000 queues that hold a message, on half a core. It fails if /healthz is silent for a second,
or if ten times the queues take over twelve times the processor time. Then it shows the cost of 4,000 idle consumers of each kind.
"""

import json
import resource
import signal
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import NDJSON, Broker, Program, serve

CONSUMERS = 4_000
# An idle consumer asks again within this time. A waiting receive ends then.
IDLE_SECONDS = 60
# A start has ended when a second takes less processor time.
SETTLED = 0.03


def declare(broker: Broker, count: int) -> None:
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda nth: broker.ask("PUT", f"queue/q{nth}"), range(count)))


def halve(program: Program, done: threading.Event) -> None:
    while not done.is_set():
        for step in (signal.SIGSTOP, signal.SIGCONT):
            program.process.send_signal(step)
            time.sleep(0.01)


def restart(program: str, count: int) -> tuple[float, float]:
    """The longest silence of /healthz, and the processor time until the broker is idle again."""
    with closing(Broker(program)) as broker:
        declare(broker, count)
        for first in range(0, count, 250):
            lines = (json.dumps({"queue": f"q{nth}", "payload": "job"}) for nth in range(first, min(count, first + 250)))
            broker.send("POST /api/v1/messages", "\n".join(lines).encode(), NDJSON).expect_success()
        broker.program.close()
        broker.program = serve([program], broker.directory / "data", "--settings", broker.directory / "plimsoll.toml")
        done = threading.Event()
        halving = threading.Thread(target=halve, args=[broker.program, done], daemon=True)
        halving.start()
        silence, heard, used = 0.0, time.monotonic(), list[float]()
        while len(used) < 10 or used[-1] - used[-10] > SETTLED:
            assert broker.program.process.poll() is None, broker.program.log()
            with suppress(ConnectionRefusedError):
                broker.send("GET /healthz").expect_success()
                silence, heard = max(silence, time.monotonic() - heard), time.monotonic()
                if broker.send("GET /readyz").status == 200:
                    used.append(broker.program.processor_seconds())
            time.sleep(0.1)
        done.set()
        halving.join()
        print(f"{count:,} queues: /healthz is silent for at most {silence:.2f} s; the start takes {used[-10]:.2f} s of processor time")
        return silence, used[-10]


def method(channel: int, class_id: int, method_id: int, fields: bytes) -> bytes:
    return struct.pack(">BHIHH", 1, channel, 4 + len(fields), class_id, method_id) + fields + b"\xce"


def consume(connection: socket.socket, queue: str) -> None:
    for step in (
        b"AMQP\0\0\x09\x01",
        method(0, 10, 11, b"\0\0\0\0\x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US"),
        method(0, 10, 31, struct.pack(">HIH", 2047, 131072, 0)) + method(0, 10, 40, b"\x01/\0\0"),
        method(1, 20, 10, b"\0"),
        method(1, 60, 20, b"\0\0" + bytes([len(queue)]) + queue.encode() + bytes(6)),
    ):
        connection.sendall(step)
        answer = connection.recv(int.from_bytes(connection.recv(7, socket.MSG_WAITALL)[3:], "big") + 1, socket.MSG_WAITALL)
    assert answer.startswith(struct.pack(">HH", 60, 21)), answer


def post(verb: str, body: str) -> Callable[[socket.socket, str], None]:
    head = f"HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    return lambda connection, queue: connection.sendall(f"POST /api/v1/queue/{queue}/{verb} {head}{body}".encode())


def idle(program: str, kind: str, begin: Callable[[socket.socket, str], None], queues: int) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        amqp = free.getsockname()[1]
    with ExitStack() as stack:
        flags = ["--amqp", f"127.0.0.1:{amqp}", "--set", f"http.connections={2 * CONSUMERS}"]
        broker = stack.enter_context(closing(Broker(program, flags=flags)))
        declare(broker, queues)
        port = amqp if begin is consume else urlsplit(broker.url).port
        for nth in range(CONSUMERS):
            begin(stack.enter_context(socket.create_connection(("127.0.0.1", port), 30)), f"q{nth % queues}")
        time.sleep(1)
        assert broker.ask("GET", "queue/q0")["waiting"] > 0
        before = broker.program.processor_seconds()
        time.sleep(IDLE_SECONDS)
        share = (broker.program.processor_seconds() - before) / IDLE_SECONDS
        print(f"{CONSUMERS:,} idle {kind} of {queues:,} queues: {share:.1%} of a core")


def main(program: str, count: int = 10_000) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    (_, few), (silence, many) = restart(program, count // 10), restart(program, count)
    print(f"ten times the queues take {many / few:.1f} times as much")
    kinds = {"AMQP consumers": consume, "streams": post("stream", "{}"), "receives": post("receive", '{"wait_ms":60000}')}
    for kind, begin in kinds.items():
        for queues in (1, CONSUMERS):
            idle(program, kind, begin, queues)
    if silence > 1 or many > 12 * few:
        sys.exit("the start is too slow")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(sys.argv[1], *map(int, sys.argv[2:]))
