"""Three nodes, whose bindings change during partitions and pauses. Each confirmed publish must be in every queue that was bound before
it began. Run it as root, in new network and mount namespaces."""

import asyncio
import contextlib
import itertools
import os
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import pika
from faults import cut_off, part, stop
from hosts import enter_hub
from lab import Lab
from testkit import until

QUEUES = [f"q{nth}" for nth in range(9)]


async def cut_one_link(lab, host, lasting):
    """Not the one to the node that binds: a node that cannot reach the cluster's leader refuses clients."""
    await part([(host, lab.hosts[lab.hosts.index(host) - 2])], lasting)


class Partitions(unittest.TestCase):
    def channel(self, host):
        parameters = pika.ConnectionParameters(host.ip, credentials=pika.PlainCredentials("guest", self.lab.token), heartbeat=0)
        channel = pika.BlockingConnection(parameters).channel()
        channel.confirm_delivery()
        return channel

    def publish(self, host):
        numbers = itertools.count()
        while not self.ended.wait(0.1):
            with contextlib.suppress(pika.exceptions.AMQPError):
                channel = self.channel(host)
                while not self.ended.wait(0.01):
                    # Each queue has a key of its own, so a node with an old table has no copy to store.
                    for queue in self.bound:
                        body = f"{host.number} {next(numbers)}".encode()
                        channel.basic_publish("amq.direct", queue, body)
                        self.confirmed[queue].add(body)

    def bind(self, host, queue):
        def is_bound():
            with contextlib.suppress(pika.exceptions.AMQPError):
                return self.channel(host).queue_bind(queue, "amq.direct")

        until(is_bound, 120)
        self.bound = [queue]
        time.sleep(3)

    async def play(self):
        hosts = self.lab.hosts
        for queue, (fault, nth) in zip(QUEUES, itertools.product([cut_off, stop, cut_one_link], range(3)), strict=True):
            await fault(self.lab, hosts[nth], lambda nth=nth, queue=queue: asyncio.to_thread(self.bind, hosts[nth - 1], queue))
            await self.lab.whole()
            until(lambda queue=queue: len({body[0] for body in list(self.confirmed[queue])}) == 3, 120)
            # No publish is under way when the next fault begins, so none holds up those after its binding.
            self.bound = []
            time.sleep(0.2)

    def test_no_node_routes_with_an_old_table(self):
        enter_hub()
        self.lab = Lab(os.environ["PLIMSOLL"], self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(self.lab.remove)
        self.lab.flags = ["--amqp", "0.0.0.0:5672"]
        for _ in range(3):
            asyncio.run(self.lab.add(None))
        asyncio.run(self.lab.whole())
        for queue in QUEUES:
            self.channel(self.lab.hosts[0]).queue_declare(queue, durable=True)
        self.bound, self.confirmed, self.ended = [], {queue: set() for queue in QUEUES}, threading.Event()
        with ThreadPoolExecutor() as pool:
            publishers = pool.map(self.publish, self.lab.hosts)
            try:
                asyncio.run(self.play())
            finally:
                self.ended.set()
            list(publishers)
        missing = {}
        for queue in QUEUES:
            channel = self.channel(self.lab.hosts[0])
            count = channel.queue_declare(queue, passive=True).method.message_count
            stored = {body for _, _, body in itertools.islice(channel.consume(queue, auto_ack=True), count)}
            missing[queue] = len(self.confirmed[queue] - stored)
        print(f"{sum(map(len, self.confirmed.values()))} publishes were confirmed")
        self.assertEqual(missing, dict.fromkeys(QUEUES, 0))
