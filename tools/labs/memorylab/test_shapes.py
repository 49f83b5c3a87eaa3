"""Valid loads of drawn shapes, several at a time: the broker is never killed, and what it has stored restarts and drains."""

import os
import re
import socket
import ssl
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from random import Random

from limited import PATIENCE, Client, Limited
from shapes import SHAPES, Shapes
from testkit import until

SEED, LOADS = int(os.environ.get("SEED", "1")), int(os.environ.get("LOADS", str(len(SHAPES))))
RECEIPT = re.compile(rb'"receipt":"([^"]+)"')


def connect(limited, load, connections):
    """As many as the broker takes within a few seconds."""
    context, opened = limited.ca_file and ssl.create_default_context(cafile=limited.ca_file), []
    port, end = limited.amqp_port if load.is_amqp else limited.http_port, time.monotonic() + 5
    with suppress(OSError):
        while len(opened) < len(load.connections) and time.monotonic() < end:
            connection = socket.create_connection(("127.0.0.1", port), 1)
            connection = context.wrap_socket(connection, server_hostname="127.0.0.1") if context else connection
            connections.enter_context(connection).setblocking(False)
            opened.append(connection)
    return opened


def send(limited, load, connections):
    """All connect first, while they take little memory. The broker may hold them up, or close them."""
    unsent = dict(zip(connect(limited, load, connections), map(memoryview, load.connections), strict=False))
    end = time.monotonic() + 6
    while unsent and time.monotonic() < end:
        for connection, data in list(unsent.items()):
            try:
                unsent[connection] = data[connection.send(data[:65_536]) :]
            except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
                continue
            except OSError:
                unsent[connection] = data[:0]
        unsent = {connection: data for connection, data in unsent.items() if data}
        time.sleep(0.02)


class DrawnLoads(unittest.TestCase):
    def load(self, mebibytes, seed):
        chance = Random(seed)
        limited = Limited(self, mebibytes, has_tls=chance.random() < 0.25)
        shapes, chosen = Shapes(limited, chance), {SHAPES[seed % len(SHAPES)], *chance.sample(SHAPES, chance.randrange(2))}
        shapes.declare()
        loads = [shape(shapes) for shape in SHAPES if shape in chosen]
        way = f"{len(shapes.queues)} {shapes.kind} queues{', TLS' * bool(limited.ca_file)}"
        print(f"seed {seed}, {mebibytes} MiB, {way}:", "; ".join(load.name for load in loads), flush=True)
        with ExitStack() as connections, ThreadPoolExecutor() as pool:
            list(pool.map(lambda load: send(limited, load, connections), loads))
            time.sleep(3)
            limited.restart(limited.nodes)
        client = self.enterContext(closing(Client(limited)))

        def is_drained(queue):
            # Parsing the headers would take most of the test's time.
            while receipts := RECEIPT.findall(client.send(f"POST /api/v1/queue/{queue}/receive", {"max": 128}).expect_success().body):
                client.ask("POST", f"queue/{queue}/ack", receipts=[receipt.decode() for receipt in receipts])
            balance = client.ask("GET", f"queue/{queue}")["balance"]
            self.assertEqual(balance["missing"], 0)
            return balance["held"] == 0 or time.sleep(0.2)

        for queue in shapes.queues:
            until(lambda queue=queue: is_drained(queue), PATIENCE)
        limited.check_alive()

    def loads(self, mebibytes):
        for seed in range(SEED, SEED + LOADS):
            with self.subTest(seed=seed):
                self.load(mebibytes, seed)
            self.doCleanups()

    def test_128_mib(self):
        self.loads(128)

    def test_64_mib(self):
        self.loads(64)
