"""Clients that leak connections, or do not read, kill no broker. When they have gone, the level ends."""

import socket
import struct
import time
import unittest
from contextlib import ExitStack, closing, suppress

from case import OPEN, frame, method
from limited import Client, Limited
from pika.spec import Basic, Channel, Confirm, Connection
from testkit import until

BODY = 100_000
LOGIN = OPEN.replace(*(method(0, Connection.TuneOk(channels, size, 0)) for channels, size in ((10, 4_096), (100, 131_072))))
PUBLISH = method(1, Basic.Publish(routing_key="jobs")) + frame(2, 1, struct.pack(">HHQH", 60, 0, BODY, 0)) + frame(3, 1, bytes(BODY))
STREAM = b'POST /api/v1/queue/jobs/stream HTTP/1.1\r\nHost: localhost\r\nContent-Length: 15\r\n\r\n{"credit":1000}'
RECEIVE = b'POST /api/v1/queue/jobs/receive HTTP/1.1\r\nHost: localhost\r\nContent-Length: 17\r\n\r\n{"wait_ms":20000}'


class Connections(unittest.TestCase):
    def setUp(self):
        self.limited = Limited(self, 128)
        self.client = self.enterContext(closing(Client(self.limited)))
        self.client.ask("PUT", "queue/jobs", max_queue_depth=0)

    def leak(self, port, request, count=3_500):
        """Opens connections until the broker takes no more, and then closes all."""
        with ExitStack() as connections:
            with suppress(TimeoutError):
                for _ in range(count):
                    connection = connections.enter_context(socket.create_connection(("127.0.0.1", port), 3))
                    with suppress(ConnectionError):
                        connection.sendall(request)
                        connection.recv(1)
            # The broker measures its memory once a second.
            time.sleep(3)
            print(self.limited.summary())
            self.limited.check_alive()
        closed = time.monotonic()
        self.client.ask("POST", "queue/jobs/purge")
        until(lambda: time.sleep(0.2) or self.limited.metrics()["memory_level"] == 0)
        print(f"the level is ok {time.monotonic() - closed:.1f} s after the connections have closed")
        self.assertEqual(self.client.publish("jobs", [{"payload": "job"}])[0]["status"], 201)
        self.limited.check_alive()

    def publish_backlog(self):
        for _ in range(50):
            self.client.publish("jobs", [{"payload": "x" * BODY}] * 30)

    def test_the_account_is_not_below_the_heap(self):
        """An embedded broker measures only once a second. Until then it admits connections by what it has charged for them."""

        def heap_beyond_charges():
            metrics = self.limited.metrics()
            return metrics["allocator_used_bytes"] - metrics['memory_account_bytes{use="connections"}']

        http_port = int(self.limited.nodes[0].url.rpartition(":")[2])
        channels = b"".join(method(number, Channel.Open()) for number in range(2, 10))
        kinds = {
            "channels": (self.limited.amqp_port, LOGIN + channels),
            "consumers": (self.limited.amqp_port, LOGIN + method(1, Basic.Consume(queue="jobs"))),
            "streams": (http_port, STREAM),
            "receives": (http_port, RECEIVE),
        }
        for kind, (port, request) in kinds.items():
            before = heap_beyond_charges()
            for _ in range(200):
                self.enterContext(socket.create_connection(("127.0.0.1", port))).sendall(request)
            time.sleep(3)
            with self.subTest(kind):
                self.assertLess((heap_beyond_charges() - before) / 200, 2_000)

    def test_idle_connections_make_room(self):
        node = self.limited.nodes[0]

        def is_admitted():
            with suppress(OSError):
                connection = self.enterContext(socket.create_connection(("127.0.0.1", int(node.url.rpartition(":")[2]))))
                connection.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
                return b"200 OK" in connection.recv(100)

        self.assertFalse(all(is_admitted() for _ in range(3_500)))
        # Another thread of the broker writes the log, so the line may come after the refusal.
        until(lambda: "no memory for another connection" in node.program.log())
        # The ordinary timer would close them after 60 s.
        until(lambda: time.sleep(0.5) or all(is_admitted() for _ in range(100)), 30)

    def test_publishers(self):
        self.leak(self.limited.amqp_port, LOGIN + method(1, Confirm.Select()) + PUBLISH)

    def test_channels(self):
        self.leak(self.limited.amqp_port, LOGIN + b"".join(method(number, Channel.Open()) for number in range(2, 100)), 1_000)

    def test_consumers_that_do_not_read(self):
        self.publish_backlog()
        self.leak(self.limited.amqp_port, LOGIN + method(1, Basic.Consume(queue="jobs")))

    def test_streams_that_are_not_read(self):
        self.publish_backlog()
        self.leak(int(self.limited.nodes[0].url.rpartition(":")[2]), STREAM)
