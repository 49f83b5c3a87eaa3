"""Exchanges, bindings and declarations."""

import signal

import pika
from case import Case, drain, pump
from pika import BasicProperties
from testkit import until


class Routing(Case):
    def test_each_type_of_exchange_gives_a_queue_one_copy(self):
        channel = self.channel("a", "b")
        for kind, binds, publishes in [
            ("direct", [("k", None), ("l", None)], [("k", None, 1), ("m", None, 0)]),
            ("fanout", [("k", None), ("l", None)], [("m", None, 1)]),
            ("topic", [("a.*.c.#", None), ("a.*", None), ("#.z", None)], [("a.b.c", None, 1), ("a.z", None, 1), ("a", None, 0)]),
            ("headers", [("", {"x-match": "all", "n": 5, "t": "x"})], [("", {"n": 5, "t": "x", "u": 1}, 1), ("", {"n": 5}, 0)]),
        ]:
            channel.exchange_declare(kind, kind)
            for key, arguments in binds:
                channel.queue_bind("a", kind, key, arguments)
            for key, headers, count in publishes:
                channel.basic_publish(kind, key, b"x", BasicProperties(headers=headers))
                self.assertEqual(len(drain(channel, "a")), count, (kind, key, headers))
        self.assertEqual(drain(channel, "b"), [])

    def test_a_large_body_passes_a_cycle_of_exchanges_whole(self):
        channel, body = self.channel("a", "b", frame_max=8192), bytes(range(256)) * 900
        for name in "xy":
            channel.exchange_declare(name, "fanout")
        channel.exchange_bind("x", "y")
        channel.exchange_bind("y", "x")
        channel.queue_bind("a", "x")
        channel.queue_bind("b", "y")
        channel.basic_publish("x", "", body)
        self.assertEqual([drain(channel, queue) for queue in "ab"], [[body], [body]])

    def test_what_has_no_route_is_returned_or_goes_to_the_alternate(self):
        channel = self.channel("rest")
        with self.assertRaises(pika.exceptions.UnroutableError):
            channel.basic_publish("", "nowhere", b"x", mandatory=True)
        channel.exchange_declare("x", arguments={"alternate-exchange": "amq.fanout"})
        channel.queue_bind("rest", "amq.fanout")
        channel.basic_publish("x", "nowhere", b"y", mandatory=True)
        self.assertEqual(drain(channel, "rest"), [b"y"])

    def test_cc_and_bcc_route_and_bcc_is_not_delivered(self):
        long = "q" * 255
        channel = self.channel("a", "b", long)
        channel.basic_publish("", "a", b"x", BasicProperties(headers={"CC": ["b"], "BCC": [long]}))
        self.assertEqual([channel.basic_get(queue)[1].headers for queue in ("a", "b", long)], [{"CC": ["b"]}] * 3)

    def test_a_delayed_exchange_delays(self):
        channel = self.channel("a")
        for _ in range(2):
            channel.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
        channel.queue_bind("a", "later")
        channel.basic_publish("later", "", b"x", BasicProperties(headers={"x-delay": 600_000}))
        self.assertEqual(self.queue("a")["messages"]["delayed"], 1)

    def test_what_is_durable_outlasts_a_kill_and_a_stop(self):
        channel = self.channel("a", "deleted")
        channel.exchange_declare("kept", "topic", durable=True)
        channel.exchange_declare("lost", "topic")
        for queue, key in [("a", "k.*"), ("a", "unbound"), ("deleted", "#")]:
            channel.queue_bind(queue, "kept", key)
        channel.queue_unbind("a", "kept", "unbound")
        channel.queue_delete("deleted")
        for how in (signal.SIGKILL, signal.SIGTERM):
            channel.basic_publish("kept", "k.1", b"before")
            self.restart(how)
            channel = self.channel("deleted")
            channel.basic_publish("kept", "k.2", b"after")
            channel.basic_publish("kept", "unbound", b"never")
            self.assertEqual([drain(channel, "a"), drain(channel, "deleted")], [[b"before", b"after"], []])
            channel.queue_declare("a", passive=True)
        with self.refused(404):
            channel.exchange_declare("lost", passive=True)

    def test_refusals_have_their_code_and_a_sentence(self):
        owner = self.channel("a")
        owner.queue_declare("mine", exclusive=True)
        owner.exchange_declare("x", "topic")
        owner.basic_publish("", "a", b"x")
        for code, text, act in [
            (404, "no queue", lambda of: of.basic_get("none")),
            (404, "no exchange", lambda of: of.basic_publish("none", "", b"")),
            (405, "exclusive", lambda of: of.basic_get("mine")),
            (403, "amq.", lambda of: of.queue_declare("amq.mine")),
            (406, "'durable'", lambda of: of.queue_declare("a")),
            (406, "'type'", lambda of: of.exchange_declare("x")),
            (406, "not empty", lambda of: of.queue_delete("a", if_empty=True)),
            (406, "classic or quorum", lambda of: of.queue_declare("s", arguments={"x-queue-type": "other"})),
            (406, "expiration", lambda of: of.basic_publish("", "a", b"", BasicProperties(expiration="soon"))),
            (406, "user_id", lambda of: of.basic_publish("", "a", b"", BasicProperties(user_id="other"))),
            (406, "broker.amqp_payload_max", lambda of: of.basic_publish("", "a", bytes(17 << 20))),
            (406, "unknown delivery tag", lambda of: (of.basic_ack(7), of.basic_qos())),
            (406, "exchange type", lambda of: of.exchange_declare("y", "x-random")),
            (540, "prefetch_size", lambda of: of.basic_qos(prefetch_size=1)),
        ]:
            with self.subTest(text), self.refused(code, text):
                act(self.channel())
        self.assertEqual(drain(owner, "a"), [b"x"])

    def test_queues_go_with_their_connection_their_last_consumer_or_their_time(self):
        owner, other = self.channel(), self.channel()
        exclusive = owner.queue_declare("", exclusive=True).method.queue
        owner.queue_declare("auto", durable=True, auto_delete=True)
        owner.queue_declare("idle", durable=True, arguments={"x-expires": 200})
        owner.basic_consume("auto", print)
        until(lambda: [queue["name"] for queue in self.broker.ask("GET", "queue")["queues"]] == ["auto"])
        owner.connection.close()
        for name in (exclusive, "auto", "idle"):
            with self.refused(404):
                other.connection.channel().queue_declare(name, passive=True)

    def test_the_name_of_an_exclusive_queue_that_has_expired_gives_no_access(self):
        first, second = self.channel(), self.channel()
        first.queue_declare("mine", exclusive=True, arguments={"x-expires": 50})

        def is_taken():
            try:
                return second.connection.channel().queue_declare("mine", exclusive=True)
            except pika.exceptions.ChannelClosedByBroker:
                return False

        until(is_taken)
        with self.refused(405):
            first.basic_get("mine")
        first.connection.close()
        second.queue_declare("mine", passive=True)

    def test_direct_replies_reach_their_channel(self):
        client, server, replies = self.channel("calls"), self.channel(), []
        client.basic_consume("amq.rabbitmq.reply-to", lambda *got: replies.append(got[3]), auto_ack=True)
        client.basic_publish("", "calls", b"ping", BasicProperties(reply_to="amq.rabbitmq.reply-to"))
        server.basic_publish("", server.basic_get("calls")[1].reply_to, b"pong")
        pump(client, lambda: replies)
        self.assertEqual(replies, [b"pong"])
