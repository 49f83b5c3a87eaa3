"""Everything that has a name is made, used once and dropped, again and again. The heap must be level over the second half of MINUTES."""

import hashlib
import hmac
import itertools
import json
import os
import socket
import statistics
import time
import unittest
from contextlib import closing

from case import OPEN, frame, method  # type: ignore[import-not-found]
from limited import MIB, Client, Limited
from pika import spec  # type: ignore[import-not-found, import-untyped, unused-ignore]

MINUTES = float(os.environ.get("MINUTES", "60"))
# The pace must be steady, because the broker remembers keys and results for a time. The bounded lists of expired tokens, traces and audit
# entries are full after 2,000 rounds.
ROUND_SECONDS = 0.5


class Churn(unittest.TestCase):
    def use_queue(self, client: Client, queue: str, name: str) -> None:
        """Gives every name that a message, a worker or a failure can have a new value."""
        names = [f"{name}-{index}" for index in range(8)]
        messages = [
            {"payload": "job", "headers": {"job": key, key: "value"}, "idempotency_key": key, "fairness_key": key, "correlation_id": key}
            for key in names
        ]
        group = {"payload": "", "headers": {"plimsoll-group": json.dumps({"name": name, "size": 1})}}
        results = client.publish(queue, [*messages, group])
        results += client.publish(queue, [{"payload": "", "headers": {"plimsoll-member": f"{results[-1]['id']}:0"}}])
        self.assertEqual({result["status"] for result in results}, {201})
        client.ask("PUT", f"queue/{queue}/schedules/{name}", every_ms=86_400_000)
        client.ask("DELETE", f"queue/{queue}/schedules/{name}")
        signature = hmac.new(b"secret", name.encode(), hashlib.sha256).hexdigest()
        headers = f"X-GitHub-Delivery: {name}\r\nX-Hub-Signature-256: sha256={signature}\r\n"
        client.send(f"POST /api/v1/webhook/{queue}", name.encode(), headers).expect_success()
        left, verbs = len(results) + 1, itertools.chain(["nack", "reject"], itertools.repeat("ack"))
        while left:
            for message in client.ask("POST", f"queue/{queue}/receive", max=128, wait_ms=10_000, consumer=name)["messages"]:
                verb = next(verbs)
                fields = {"result": name} if verb == "ack" else {"error": name, "trace": name * 300}
                client.ask("POST", f"queue/{queue}/{verb}", receipt=message["receipt"], **fields)
                left -= verb != "nack"
        client.ask("POST", f"queue/{queue}/purge", only="dead")

    def declare(self, client: Client, queue: str) -> None:
        throttle = {"name": f"{queue}.api", "key": [{"header": "job"}], "limits": [{"count": 1_000, "per_ms": 1_000}]}
        webhook = {"sender": "github", "secret": "secret"}
        times = {"retry_delay_ms": 0, "result_retention_ms": 10_000}
        client.ask("PUT", f"queue/{queue}", groups=True, throttles=[throttle], webhook=webhook, **times)

    def over_http(self, admin: Client, name: str) -> None:
        self.use_queue(admin, "lasting", name)
        # One token is revoked, and the others expire.
        for _ in range(5):
            admin.ask("POST", "tokens", rights=["watch"], name=f"{name}-brief", expires_ms=int(time.time() * 1_000) + 10_000)
        token = admin.ask("POST", "tokens", rights=["declare", "publish", "consume", "watch"], name=name, tenant=name, prefix=f"{name}.")
        with closing(Client(self.limited, token=token["token"])) as tenant:
            queue = f"{name}.jobs"
            self.declare(tenant, queue)
            limits = [{"count": 1_000, "per_ms": 1_000}]
            tenant.ask("POST", f"queue/{queue}/throttles", session=name, throttles=[{"name": f"{name}.own", "limits": limits}])
            self.use_queue(tenant, queue, name)
            tenant.ask("GET", f"queue/{queue}/explain")
            tenant.ask("DELETE", f"queue/{queue}")
        admin.ask("DELETE", f"tokens/{token['id']}")

    def over_amqp(self, name: str) -> None:
        """A connection with a virtual host, an exchange, a binding, a queue and a consumer, which all go with it."""
        login = OPEN.replace(
            method(0, spec.Connection.StartOk({}, "PLAIN", "\0guest\0guest")),
            method(0, spec.Connection.StartOk({"connection_name": name}, "PLAIN", f"\0{name}\0{self.limited.nodes[0].token}")),
        ).replace(method(0, spec.Connection.Open("/")), method(0, spec.Connection.Open(name)))
        steps = [
            spec.Exchange.Declare(exchange=name, type="topic", auto_delete=True),
            spec.Queue.Declare(queue=name, exclusive=True),
            spec.Queue.Bind(queue=name, exchange=name, routing_key=name),
            spec.Basic.Consume(queue=name, consumer_tag=name),
            spec.Basic.Publish(exchange=name, routing_key=name),
        ]
        content = frame(2, 1, b"\0\x3c\0\0" + (9).to_bytes(8, "big") + b"\0\0") + frame(3, 1, b"delivered")
        with socket.create_connection(("127.0.0.1", self.limited.amqp_port), 60) as connection:
            connection.sendall(login + b"".join(method(1, step) for step in steps) + content)
            received = b""
            while b"delivered" not in received:
                more = connection.recv(4_096)
                self.assertTrue(more, received)
                received += more

    def test_the_heap_is_level(self) -> None:
        self.limited, begun = Limited(self, 256), time.monotonic()
        self.limited.require_tokens()
        admin = self.enterContext(closing(Client(self.limited)))
        self.declare(admin, "lasting")
        tenths: list[list[float]] = [[] for _ in range(10)]
        due = begun
        for number in itertools.count():
            time.sleep(max(due - time.monotonic(), 0))
            due = time.monotonic() + ROUND_SECONDS
            tenth = int((time.monotonic() - begun) / MINUTES / 6)
            if tenth >= len(tenths):
                break
            self.over_http(admin, f"name-{number}")
            self.over_amqp(f"name-{number}")
            if number % 20 == 0 or not tenths[tenth]:
                tenths[tenth].append(self.limited.metrics()["allocator_used_bytes"] / MIB)
                if len(tenths[tenth]) == 1:
                    print(f"after {number} rounds, a heap of {tenths[tenth][0]:.2f} MiB: {self.limited.summary()}", flush=True)
        heap = [round(statistics.median(samples), 2) for samples in tenths]
        print(f"MiB of heap in use, as the median of each tenth: {heap}")
        self.assertLess(heap[-1], 1.05 * heap[5])
