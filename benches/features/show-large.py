#!/usr/bin/env python3
"""Measures large messages over AMQP: their memory, their speed beside RabbitMQ, and what they cost small ones.

    PATH=target/tools/rabbitmq/bin:$PATH target/tools/amqp/bin/python benches/features/show-large.py target/release/plimsoll

`.ci/checks/check-amqp.sh PROGRAM differential` installs both. Further arguments choose parts: Memory, OneNode, ThreeNodes, `-k speed`.
It exits with 1 if a goal is missed. TMPDIR picks the disk, and MESSAGES how many of 4 MiB a turn has.
"""

# The kit of the AMQP tests has no types.
# mypy: disable-error-code="import-not-found", allow-subclassing-any, no-warn-return-any

import itertools
import os
import re
import socket
import statistics
import struct
import sys
import time
import unittest
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "amqp/tests"))
import rabbitmq
from case import LONG, OPEN, Case, Cluster, frame, method
from control_group import MemoryGroup
from pika.spec import Basic, Confirm, Connection
from testkit import Broker, until

MIB, FRAME = 1 << 20, 128 << 10
LIMIT_MIB, ROUNDS = 512, 3
# A quorum queue delivers from memory and writes once until its write-ahead log is full, so long turns differ.
TURN = int(os.environ.get("MESSAGES", "32"))


class Message:
    """Messages of one size, which are sent in turn. Their frames are made beforehand, because pika's time would hide the broker's."""

    def __init__(self, queue: str, size: int) -> None:
        # More than a file holds, so that no file gets the same message twice.
        bodies, step = [os.urandom(size) for _ in range(96 * MIB // size)], FRAME - 8
        head = method(1, Basic.Publish(routing_key=queue)) + frame(2, 1, struct.pack(">HHQHB", 60, 0, size, 1 << 12, 2))
        frames = [b"".join([head, *(frame(3, 1, body[at : at + step]) for at in range(0, size, step))]) for body in bodies]
        self.queue, self.size, self.frames, self.checksums = queue, size, itertools.cycle(frames), set(map(zlib.crc32, bodies))


class Client:
    def __init__(self, case: unittest.TestCase, port: int) -> None:
        self.socket = case.enterContext(socket.create_connection(("127.0.0.1", port), LONG))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = case.enterContext(self.socket.makefile("rb"))
        opening = OPEN.replace(*(method(0, Connection.TuneOk(10, size, 0)) for size in (4_096, FRAME)))
        self.socket.sendall(opening + method(1, Confirm.Select()))
        while not self.read().startswith(struct.pack(">I", Confirm.SelectOk.INDEX)):
            pass

    def read(self) -> bytes:
        payload = self.input.read(struct.unpack(">BHI", self.input.read(7))[2])
        self.input.read(1)
        return payload

    def expect(self, *kinds: Any) -> bytes:
        payload = self.read()
        assert int.from_bytes(payload[:4], "big") in [kind.INDEX for kind in kinds], payload[:300]
        return payload[4:]

    def publish(self, message: Message) -> None:
        self.socket.sendall(next(message.frames))
        self.expect(Basic.Ack)

    def receive(self, message: Message) -> None:
        self.socket.sendall(method(1, Basic.Get(queue=message.queue)))
        got = self.expect(Basic.GetOk)
        assert not got[8], "it was delivered before"
        self.read()
        left, checksum = message.size, 0
        while left:
            part = self.read()
            left, checksum = left - len(part), zlib.crc32(part, checksum)
        assert checksum in message.checksums
        self.socket.sendall(method(1, Basic.Ack(int.from_bytes(got[:8], "big"))))

    def both(self, message: Message) -> None:
        self.publish(message)
        self.receive(message)


Act = Callable[[Client, Message], object]


def together(clients: list[Client], act: Act, message: Message, each: int, watch: Callable[[], None] = lambda: None) -> float:
    """Returns MiB a second."""
    begun = time.monotonic()
    with ThreadPoolExecutor(len(clients)) as threads:
        running = [threads.submit(lambda one: [act(one, message) for _ in range(each)], client) for client in clients]
        while wait(running, 0.005).not_done:
            watch()
    return sum(len(one.result()) for one in running) * message.size / MIB / (time.monotonic() - begun)


class Memory(Case):
    def setUp(self) -> None:
        """Starts the broker in a control group, where it finds its limit by itself."""
        try:
            group = MemoryGroup(LIMIT_MIB)
        except OSError as error:
            self.skipTest(f"it needs a control group: {error}")
        self.addCleanup(group.close)
        self.port = self.free_port()
        self.broker = Broker(*group.command(os.environ["PLIMSOLL"]), flags=self.flags())
        self.addCleanup(self.broker.close)

    def test_64_publishers(self) -> None:
        self.channel("q")
        clients, message, used = [Client(self, self.port) for _ in range(64)], Message("q", 16 * MIB), []
        status = Path(f"/proc/{self.broker.program.process.pid}/status")
        for act in (Client.publish, Client.receive):
            speed = together(clients, act, message, 1, lambda: used.append(int(re.findall(r"RssAnon:\s*(\d+)", status.read_text())[0])))
            print(f"64 clients {act.__name__} 16 MiB each: {speed:.0f} MiB/s, at most {max(used) >> 10} of {LIMIT_MIB} MiB of memory")
        until(lambda: [self.queue("q")["totals"][name] for name in ("published", "acked")] == [64, 64])
        self.assertLess(max(used) >> 10, LIMIT_MIB)


class OneNode(Case):
    count = 1

    def flags(self) -> list[str]:
        return [*super().flags(), "--set=broker.amqp_payload_max=32MiB"]

    def leaders_port(self, _queue: str) -> int:
        return self.port

    def terms(self) -> int:
        return 0

    def test_speed(self) -> None:
        # A quorum queue is led by the node that declares it.
        peer, *others = rabbitmq.start_nodes(self, self.count)
        for port in (peer, self.next_port()):
            self.channel(port=port).queue_declare("q", durable=True, arguments={"x-queue-type": "quorum"})
        for port in others:
            self.channel(port=port).queue_declare("q", passive=True)
        message = Message("q", 4 * MIB)
        for count in (1, 8):
            sides = [[Client(self, port) for _ in range(count)] for port in (self.leaders_port("q"), peer)]
            speeds: dict[Act, list[list[float]]] = {act: [[], []] for act in (Client.publish, Client.receive, Client.both)}
            for side in [0, 1] * ROUNDS:
                for act, of in speeds.items():
                    of[side].append(together(sides[side], act, message, TURN // count))
            for act, of in speeds.items():
                ours, theirs = map(statistics.median, of)
                print(f"nodes {self.count}, clients {count}, {act.__name__} 4 MiB: Plimsoll {ours:.0f} MiB/s, quorum queue {theirs:.0f}")
                with self.subTest(clients=count, act=act.__name__):
                    self.assertGreaterEqual(ours, theirs)

    def test_small_beside_large(self) -> None:
        self.channel("q")
        client, small, terms, times = Client(self, self.leaders_port("q")), Message("q", 1_024), self.terms(), []

        def publish_small() -> None:
            begun = time.monotonic()
            client.publish(small)
            times.append(1_000 * (time.monotonic() - begun))

        def report(beside: str) -> None:
            marks = statistics.quantiles(times, n=100, method="inclusive")
            print(f"nodes {self.count}, confirms of 1 KiB {beside}: median {marks[49]:.1f} ms, p99 {marks[98]:.1f}, most {max(times):.1f}")
            times.clear()

        for _ in range(300):
            publish_small()
        report("alone")
        clients = [Client(self, self.next_port()) for _ in range(3)]
        speed = together(clients, Client.publish, Message("q", 32 * MIB), 6, publish_small)
        report(f"beside {speed:.0f} MiB/s of 32 MiB in their queue")
        print(f"nodes {self.count}, elections: {self.terms() - terms}")
        self.assertEqual(self.terms(), terms)


class ThreeNodes(OneNode, Cluster):
    count = 3

    def leaders_port(self, queue: str) -> int:
        return self.ports[self.leader(queue)]

    def terms(self) -> int:
        """Of the shards with queues. A new cluster still hands others over."""
        return sum(shard["term"] for shard in self.broker.ask("GET", "cluster")["shards"] if shard["queues"])


if __name__ == "__main__":
    os.environ["PLIMSOLL"] = sys.argv.pop(1) if sys.argv[1:] else sys.exit(__doc__)
    unittest.main(verbosity=0, warnings="ignore")
