"""Valid loads of drawn shapes, several at a time: the broker is never killed, and what it has stored restarts and drains."""

import json
import os
import socket
import struct
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import chain
from random import Random

from case import OPEN, frame, method
from limited import PATIENCE, Client, Limited
from pika.spec import Basic, Channel, Confirm, Connection
from testkit import until

SEED, LOADS = int(os.environ.get("SEED", "1")), int(os.environ.get("LOADS", "4"))
QUEUES = [f"q{number}" for number in range(50)]
FRAME = 131_072
LOGIN = OPEN.replace(*(method(0, Connection.TuneOk(channels, size, 0)) for channels, size in ((10, 4_096), (2_047, FRAME))))


def size(chance, least, most):
    """Each order of magnitude is as likely as any other, and the bound comes often."""
    return most if chance.random() < 0.25 else round(least * (most / least) ** chance.random())


def headers(chance):
    """Up to the 4 KiB that a message may have."""
    count = size(chance, 1, 1_000)
    return {f"{number:x}": "v" * size(chance, 1, 4_000 // count - 3) for number in range(count)}


def request(line, body):
    return f"{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def backlog(limited, message, total):
    """Spreads about so many bytes over the queues. The broker may refuse some."""
    each = len(json.dumps(message))
    count = min(total // len(QUEUES) // each + 1, 300)
    with closing(Client(limited)) as client:
        for queue in QUEUES:
            client.publish(queue, [message] * count)


def workers(limited, chance):
    message = {"payload": "x" * size(chance, 1, 2_000), "headers": headers(chance)}
    backlog(limited, message, 60_000_000)
    requests = [request(f"POST /api/v1/queue/{queue}/receive", '{"max":128}') for queue in QUEUES]
    return limited.http_port, requests * size(chance, 1, 8), f"workers, {len(message['headers'])} headers"


def streams(limited, chance):
    length, credit, count = size(chance, 1_000, 250_000), size(chance, 1, 1_000), size(chance, 50, 1_000)
    backlog(limited, {"payload": "x" * length}, 150_000_000)
    requests = [request(f"POST /api/v1/queue/{chance.choice(QUEUES)}/stream", f'{{"credit":{credit}}}') for _ in range(count)]
    return limited.http_port, requests, f"{count} streams with a credit of {credit}, {length} bytes"


def wide_json(limited, chance):
    item, count = chance.choice(["0", "[]", '{"":0}', '"a"']), size(chance, 10, 300)
    items = ",".join([item] * (size(chance, 4_000, 250_000) // (len(item) + 1)))
    line, field = chance.choice([("PATCH /api/v1/queue/q0", "throttles"), ("POST /api/v1/queue/q0/extend", "progress")])
    body = f'{{"{field}":[{items}]' + (',"receipts":["r"]}' if field == "progress" else "}")
    return limited.http_port, [request(line, body)] * count, f"{count} times {line} with {len(items)} bytes of {item}"


def channels(limited, chance):
    """The channels of a connection take turns frame by frame."""
    length, count = size(chance, 2_000, 250_000), size(chance, 10, 100)
    numbers = range(2, 2 + size(chance, 2, min(1_000, 8_000_000 // length)))
    opening = b"".join(method(number, Channel.Open()) + method(number, Confirm.Select()) for number in numbers)
    publishes = [
        [method(number, Basic.Publish(routing_key="q0")), frame(2, number, struct.pack(">HHQH", 60, 0, length // 2 * 2, 0))]
        + [frame(3, number, bytes(length // 2))] * 2
        for number in numbers
    ]
    data = LOGIN + opening + b"".join(chain(*zip(*publishes, strict=True)))
    return limited.amqp_port, [data] * count, f"{count} connections with {len(numbers)} channels, {length} bytes"


SHAPES = [workers, streams, wide_json, channels]


def send(port, requests, connections):
    """Each on a connection of its own, which reads nothing. The broker may hold them up, or close them."""
    unsent = {}
    with suppress(TimeoutError):
        for data in requests:
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", port), 3))
            connection.setblocking(False)
            unsent[connection] = memoryview(data)
    end = time.monotonic() + 15
    while unsent and time.monotonic() < end:
        for connection, data in list(unsent.items()):
            try:
                unsent[connection] = data[connection.send(data[:65_536]) :]
            except BlockingIOError:
                continue
            except OSError:
                unsent[connection] = data[:0]
        unsent = {connection: data for connection, data in unsent.items() if data}
        time.sleep(0.005)


class Shapes(unittest.TestCase):
    def load(self, mebibytes, seed):
        chance, limited = Random(seed), Limited(self, mebibytes)
        client = self.enterContext(closing(Client(limited)))
        for queue in QUEUES:
            client.ask("PUT", f"queue/{queue}", max_queue_depth=0, max_attempts=0, retry_delay_ms=0, lease_ms=5_000)
        shapes = {SHAPES[seed % len(SHAPES)], *chance.sample(SHAPES, chance.randrange(3))}
        drawn = [shape(limited, chance) for shape in SHAPES if shape in shapes]
        print(f"seed {seed}, {mebibytes} MiB:", "; ".join(name for *_, name in drawn), flush=True)
        with ExitStack() as connections, ThreadPoolExecutor() as pool:
            list(pool.map(lambda shape: send(*shape[:2], connections), drawn))
            time.sleep(3)
            limited.restart(limited.nodes)

        def is_drained(queue):
            while messages := client.receive(queue)[0]:
                client.settle(queue, "ack", messages)
            balance = client.ask("GET", f"queue/{queue}")["balance"]
            self.assertEqual(balance["missing"], 0)
            return balance["held"] == 0 or time.sleep(0.2)

        for queue in QUEUES:
            until(lambda queue=queue: is_drained(queue), PATIENCE)
        limited.check_alive()

    def loads(self, mebibytes, count):
        for seed in range(SEED, SEED + count):
            with self.subTest(seed=seed):
                self.load(mebibytes, seed)
            self.doCleanups()

    def test_128_mib(self):
        self.loads(128, LOADS)

    def test_64_mib(self):
        self.loads(64, LOADS)
