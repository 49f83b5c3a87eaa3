"""What the suites of other clients expect of RabbitMQ, in a form that is quick enough for every change."""

from collections import Counter

from case import Case, drain, pump
from pika import BasicProperties


class Conformance(Case):
    def test_the_version_is_one_of_rabbitmq_and_the_product_is_not(self):
        said = self.connect()._impl.server_properties
        own = self.broker.ask("GET", "node")["version"]
        self.assertEqual([said.get(of) for of in ("product", "version", "plimsoll_version")], ["Plimsoll", "4.2.0", own])

    def test_line_ends_in_declared_names_are_dropped(self):
        channel = self.channel("a")
        channel.exchange_declare("x\n", "fanout")
        channel.queue_bind("a\r\n", "x\n")
        channel.basic_publish("x", "", b"0")
        self.assertEqual(drain(channel, "a"), [b"0"])

    def test_a_shared_prefetch_starves_no_queue(self):
        for exclusive in (True, False):
            channel, got = self.channel(), []
            channel.basic_qos(prefetch_count=1, global_qos=True)
            for _ in range(3):
                queue = channel.queue_declare("", exclusive=exclusive).method.queue
                self.fill(channel, queue, 30)
                channel.basic_consume(queue, lambda of, one, *_, got=got: (got.append(one.routing_key), of.basic_ack(one.delivery_tag)))
            pump(channel, lambda got=got: len(got) >= 30)
            self.assertEqual(len(Counter(got[:30])), 3)

    def test_a_get_finds_no_message_in_memory_with_a_time_to_live_of_zero(self):
        channel = self.channel()
        for arguments, expiration in [({"x-message-ttl": 0}, None), ({}, "0")]:
            queue = channel.queue_declare("", exclusive=True, arguments=arguments).method.queue
            channel.basic_publish("", queue, b"", BasicProperties(expiration=expiration))
            self.assertEqual(drain(channel, queue), [])
