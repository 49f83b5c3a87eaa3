"""A delivery stays with its channel, and consumers take turns."""

import time

from case import Case, drain, pump, take
from testkit import until


class Consumers(Case):
    def test_a_delivery_is_held_through_a_stall_of_the_broker(self):
        channel = self.channel("a")
        self.fill(channel, "a", 1)
        tag = take(channel, "a")[0].delivery_tag
        self.stall(26)
        channel.connection.sleep(3)
        self.assertEqual(drain(channel, "a"), [])
        channel.basic_ack(tag)
        until(lambda: self.queue("a")["totals"]["acked"] == 1)

    def stall(self, seconds):
        self.broker.program.pause()
        time.sleep(seconds)
        self.broker.program.resume()

    def test_a_burst_is_shared(self):
        channel = self.channel("stored")
        channel.queue_declare("memory", auto_delete=True)
        channel.queue_declare("burst", arguments={"x-dead-letter-exchange": "amq.fanout"})
        got = {}
        for queue in ("stored", "memory"):
            channel.queue_bind(queue, "amq.fanout")
            for nth in range(4):
                own = got[queue, nth] = []
                channel.basic_consume(queue, lambda *all, own=own: own.append(all))
        self.fill(channel, "burst", 8)
        channel.basic_nack([take(channel, "burst") for _ in range(8)][-1][0].delivery_tag, multiple=True, requeue=False)
        pump(channel, lambda: sum(map(len, got.values())) == 16)
        self.assertEqual([name for name, own in got.items() if not own], [])

    def test_a_consumer_has_its_own_timeout(self):
        channel = self.channel("a")
        self.fill(channel, "a", 1)
        channel.basic_consume("a", lambda *_: None, arguments={"x-consumer-timeout": 1})
        with self.refused(406, "x-consumer-timeout"):
            pump(channel, lambda: False)
