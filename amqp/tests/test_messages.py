"""Deliveries, acks, and what becomes of a message."""

import signal
from datetime import UTC, datetime
from decimal import Decimal

import pika
from case import Case, drain, pump, take
from pika import BasicProperties
from testkit import NDJSON, noise, until


class Messages(Case):
    def test_properties_arrive_as_they_were_sent(self):
        channel = self.channel("a")
        headers = {"t": "ü", "n": -5, "big": 2**40, "b": True, "none": None, "raw": b"\xff", "list": [1, {"d": Decimal("1.5")}]}
        headers["at"] = datetime(2020, 1, 2, tzinfo=UTC)
        sent = BasicProperties("a/b", "gzip", headers, 1, 3, "c", "r", "60000", "m", 17, "t", "guest", "app")
        channel.basic_publish("", "a", b"", sent)
        self.restart()
        method, got, body = self.channel().basic_get("a")
        self.assertEqual((method.routing_key, method.redelivered, vars(got), body), ("a", False, vars(sent), b""))

    def test_headers_are_stored_once_and_can_be_published_again_over_http(self):
        channel, sent = self.channel("a", "b"), BasicProperties(headers={"task": "shop.tasks.send_mail", "retries": 0, "eta": None})
        # This body keeps the record plain. Compression would hide a second copy of the headers.
        channel.basic_publish("", "a", noise(2_000), sent)
        self.restart()
        [message] = self.broker.ask("POST", "queue/a/receive")["messages"]
        stored = b"".join(file.read_bytes() for file in (self.broker.directory / "data").rglob("*.seg"))
        self.assertIn(b"shop.tasks.send_mail", stored)
        self.assertNotIn(message["headers"]["plimsoll-amqp"].encode(), stored)
        self.assertNotIn(b"S\0\0\0\x14shop.tasks.send_mail", stored)
        self.broker.send("POST /api/v1/queue/b/messages", {"payload": "", "headers": message["headers"]}, NDJSON).expect_success()
        self.assertEqual(vars(self.channel().basic_get("b")[1]), vars(sent))

    def test_a_message_passes_between_the_protocols(self):
        self.broker.ask("PUT", "queue/a")
        channel = self.channel("a")
        channel.basic_publish("", "a", b"in", BasicProperties(correlation_id="c", headers={"order": 4711}))
        [message] = self.broker.ask("POST", "queue/a/receive")["messages"]
        self.assertEqual([message["payload"], message["correlation_id"], message["headers"]["order"]], ["in", "c", "4711"])
        self.broker.send("POST /api/v1/queue/a/messages", {"payload": "out", "headers": {"a": "b"}}, NDJSON).expect_success()
        _, properties, body = channel.basic_get("a")
        self.assertEqual((properties.headers, body), ({"a": "b"}, b"out"))

    def test_prefetch_holds_and_can_be_raised(self):
        channel, tags = self.channel("a"), []
        self.fill(channel, "a", 9)
        channel.basic_qos(prefetch_count=2)
        consumer = channel.basic_consume("a", lambda _, method, *__: tags.append(method.delivery_tag))
        for act, count in [(lambda: None, 2), (lambda: channel.basic_ack(2, multiple=True), 4), (lambda: channel.basic_qos(0, 3), 5)]:
            act()
            pump(channel, lambda count=count: len(tags) >= count)
            self.assertEqual(channel.queue_declare("a", passive=True).method.message_count, 9 - count)
        channel.basic_cancel(consumer)
        channel.basic_ack(5)
        channel.close()
        self.assertEqual(drain(self.channel(), "a"), [b"2", b"3", b"5", b"6", b"7", b"8"])

    def test_what_is_not_acknowledged_comes_back_first_and_counted(self):
        channel = self.channel()
        channel.queue_declare("a", durable=True, arguments={"x-queue-type": "quorum"})
        self.fill(channel, "a", 2)
        self.assertIsNone(take(channel, "a")[1].headers)
        ends = [lambda: channel.basic_nack(1), lambda: channel.connection.close(), lambda: self.restart(signal.SIGTERM)]
        for count, end in enumerate(ends * 2, 1):
            end()
            until(lambda: self.queue("a")["messages"]["ready"] == 2)
            channel = self.channel()
            method, properties, body = take(channel, "a")
            self.assertEqual((method.redelivered, properties.headers, body), (True, {"x-delivery-count": count}, b"0"))

    def test_a_delivery_is_held_for_longer_than_a_lease_and_returns_after_a_kill(self):
        channel = self.channel("a")
        self.fill(channel, "a", 1)
        take(channel, "a")
        channel.connection.sleep(22)
        self.assertEqual([self.queue("a")["messages"]["in_flight"], self.queue("a")["totals"]["expired"]], [1, 0])
        self.restart()
        self.assertTrue(take(self.channel(), "a")[0].redelivered)

    def test_a_deleted_queue_cancels_its_consumers(self):
        channel, cancelled = self.channel("a"), []
        channel.add_on_cancel_callback(cancelled.append)
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("a", print)
        for name, flags in [("full", {"durable": True}), ("full in memory", {"auto_delete": True})]:
            self.channel().queue_declare(name, **flags)
            self.fill(channel, name, 1)
            got = []
            channel.basic_consume(name, lambda *all, got=got: got.append(all))
            pump(channel, lambda got=got: got)
            self.channel().queue_delete(name)
        self.broker.ask("DELETE", "queue/a")
        pump(channel, lambda: len(cancelled) == 3)

    def test_priorities_and_lengths(self):
        channel = self.channel()
        channel.queue_declare("ranked", arguments={"x-max-priority": 5})
        channel.queue_declare("drops", arguments={"x-max-length": 2})
        channel.queue_declare("refuses", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
        for priority in (1, 5, 9, None):
            channel.basic_publish("", "ranked", str(priority).encode(), BasicProperties(priority=priority))
        self.fill(channel, "drops", 4)
        with self.assertRaises(pika.exceptions.NackError):
            self.fill(channel, "refuses", 2)
        got = [drain(channel, queue) for queue in ("ranked", "drops", "refuses")]
        self.assertEqual(got, [[b"5", b"9", b"1", b"None"], [b"2", b"3"], [b"0"]])

    def test_a_cycle_of_dead_letters_retries_and_counts(self):
        channel = self.channel()
        for queue, to, more in [("work", "wait", {}), ("wait", "work", {"x-message-ttl": 20})]:
            channel.queue_declare(queue, durable=True, arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": to, **more})
        channel.basic_publish("", "work", b"x")
        for _ in range(3):
            channel.basic_reject(take(channel, "work")[0].delivery_tag, requeue=False)
        headers = take(channel, "work")[1].headers
        deaths = [(death["queue"], death["reason"], death["count"]) for death in headers["x-death"]]
        self.assertEqual((deaths, headers["x-first-death-queue"]), ([("wait", "expired", 3), ("work", "rejected", 3)], "work"))
        until(lambda: [self.queue(name)["messages"]["dead"] for name in ("work", "wait")] == [0, 0])
        self.assertNotIn("purge", str(self.broker.ask("GET", "audit")))

    def test_a_dead_letter_without_a_route_stays_until_it_has_one(self):
        channel = self.channel("letters")
        channel.queue_declare("a", durable=True, arguments={"x-dead-letter-exchange": "amq.fanout", "x-delivery-limit": 0})
        self.fill(channel, "a", 1)
        channel.basic_nack(take(channel, "a")[0].delivery_tag)
        until(lambda: "has no route" in str(self.queue("a", "/explain")["dead_letters"]))
        self.assertIn("has no route", str(self.broker.ask("GET", "attention")))
        with self.refused(406, "not empty"):
            self.channel().queue_delete("a", if_empty=True)
        channel.queue_bind("letters", "amq.fanout")
        self.restart()
        self.assertEqual(take(self.channel(), "letters")[1].headers["x-first-death-reason"], "delivery_limit")

    def test_the_alert_ends_with_the_letters_that_had_no_route(self):
        channel = self.channel()
        channel.queue_declare("a", durable=True, arguments={"x-dead-letter-exchange": "amq.fanout"})
        self.fill(channel, "a", 1)
        channel.basic_reject(take(channel, "a")[0].delivery_tag, requeue=False)
        until(lambda: "has no route" in str(self.broker.ask("GET", "attention")))
        self.broker.ask("POST", "queue/a/purge", only="dead")
        until(lambda: "has no route" not in str(self.broker.ask("GET", "attention")), 20)

    def test_a_dead_letter_waits_for_a_full_queue_and_says_so(self):
        channel = self.channel()
        channel.queue_declare("full", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
        channel.queue_declare("a", arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "full", "x-message-ttl": 1})
        self.fill(channel, "a", 2)
        until(lambda: "max_ready" in str(self.queue("a", "/explain")["dead_letters"]))
        for body in (b"0", b"1"):
            method, _, got = take(channel, "full")
            channel.basic_ack(method.delivery_tag)
            self.assertEqual(got, body)
        until(lambda: not self.queue("a", "/explain")["dead_letters"])

    def test_an_exclusive_queue_with_dead_letters_is_stored_until_its_connection_ends(self):
        arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "letters", "x-message-ttl": 1}
        for end in (lambda channel: channel.connection.close(), lambda _: self.restart()):
            channel = self.channel("letters")
            channel.queue_declare("mine", exclusive=True, arguments=arguments)
            self.fill(channel, "mine", 1)
            self.assertEqual(take(channel, "letters")[2], b"0")
            with self.refused(405):
                self.channel().basic_get("mine")
            end(channel)
            until(lambda: self.broker.send("GET /api/v1/queue/mine").status == 404)

    def test_a_consumers_throttle_holds_messages_back(self):
        channel, got = self.channel("a"), []
        self.fill(channel, "a", 5)
        throttles = [{"name": "api", "limits": [{"count": 2, "per_ms": 3_600_000}]}]
        channel.basic_consume("a", lambda *all: got.append(all[3]), auto_ack=True, arguments={"x-throttles": throttles})
        pump(channel, lambda: len(got) >= 2 and "throttled" in self.queue("a", "/explain")["concerns"])
        self.assertEqual(got, [b"0", b"1"])

    def test_a_queues_throttle_is_its_setting(self):
        channel, throttles = self.channel(), '[{"name":"api","limits":[{"count":2,"per_ms":3600000}]}]'
        channel.queue_declare("a", auto_delete=True, arguments={"x-throttles": throttles})
        self.fill(channel, "a", 3)
        self.assertEqual(drain(channel, "a"), [b"0", b"1"])
        for name, other, said in [("a", throttles.replace("2", "3"), "inequivalent"), ("b", throttles.replace("2", "0"), "x-throttles")]:
            with self.refused(406, said):
                self.channel().queue_declare(name, auto_delete=True, arguments={"x-throttles": other})
