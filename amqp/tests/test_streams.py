"""Topics as RabbitMQ's streams, and their subscriptions as queues. differential_streams.py runs AsInRabbitMQ against RabbitMQ too."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pika
from case import OPEN, Case, letters_to, method, pump, take
from testkit import noise, until

STREAM = {"x-queue-type": "stream"}


def declare(channel, name="log", durable=True, **arguments):
    arguments = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
    return channel.queue_declare(name, durable=durable, arguments=STREAM | arguments).method


class Tail(list):
    """The offsets and bodies that a consumer has got."""

    def __init__(self, channel, offset=None, prefetch=10, acks=True):
        self.channel, self.acks, self.is_cancelled = channel, acks, False
        channel.basic_qos(prefetch_count=prefetch)
        channel.add_on_cancel_callback(lambda _: setattr(self, "is_cancelled", True))
        channel.basic_consume("log", self.take, arguments={} if offset is None else {"x-stream-offset": offset})

    def take(self, channel, delivery, properties, body):
        self.append((properties.headers["x-stream-offset"], body))
        self.last = delivery, properties
        if self.acks:
            channel.basic_ack(delivery.delivery_tag)

    def up_to(self, offset):
        pump(self.channel, lambda: self and self[-1][0] >= offset)
        return [offset for offset, _ in self]


class AsInRabbitMQ(Case):
    def setUp(self):
        super().setUp()
        self.writer = self.channel()
        declare(self.writer, max_age="1D")

    def test_each_form_of_an_offset(self):
        early = Tail(self.channel(), "last")
        self.fill(self.writer, "log", 2)
        # Timestamps have whole seconds.
        time.sleep(1.05 - time.time() % 1)
        between = datetime.now(UTC)
        self.fill(self.writer, "log", 2)
        starts = [("first", 0), (0, 0), (-1, 0), ("1h", 0), (1, 1), (between, 2), ("last", 3), ("next", 4), (None, 4), (5, 5)]
        starts += [(datetime(2020, 1, 1, tzinfo=UTC), 0), (datetime(2100, 1, 1, tzinfo=UTC), 4)]
        connection = self.connect()
        tails = [(offset, first, Tail(connection.channel(), offset)) for offset, first in starts]
        self.fill(self.writer, "log", 2)
        for offset, first, tail in [*tails, ("last of none", 0, early)]:
            self.assertEqual(tail.up_to(5), list(range(first, 6)), offset)
        self.assertEqual([body for _, body in early], [b"0", b"1"] * 3)
        until(lambda: self.writer.queue_declare("log", passive=True).method.message_count == 6)

    def test_settling_only_returns_credit(self):
        self.fill(self.writer, "log", 9)
        tail = Tail(channel := self.channel(), "first", prefetch=2, acks=False)
        tail.up_to(1)
        channel.connection.sleep(0.2)
        self.assertEqual(len(tail), 2)
        for last, settle in [(2, channel.basic_ack), (3, channel.basic_nack), (4, lambda tag: channel.basic_reject(tag, requeue=False))]:
            settle(last - 1)
            self.assertEqual(tail.up_to(last), list(range(last + 1)))
        self.assertFalse(tail.last[0].redelivered)
        self.assertEqual(Tail(self.channel(), "first").up_to(8), list(range(9)))

    def test_it_is_bound_like_a_queue_and_takes_dead_letters(self):
        self.writer.queue_declare("jobs", durable=True, arguments=letters_to("log") | {"x-max-priority": 5})
        for name in ("log", "jobs"):
            self.writer.queue_bind(name, "amq.topic", "a.*")
        sent = pika.BasicProperties(priority=3, expiration="600000", headers={"x-stream-offset": 99, "a": 1}, delivery_mode=2)
        self.writer.basic_publish("amq.topic", "a.b", b"job", sent)
        (tail := Tail(self.channel(), "first")).up_to(0)
        delivery, got = tail.last
        self.assertEqual((delivery.exchange, delivery.routing_key), ("amq.topic", "a.b"))
        self.assertEqual(vars(got), vars(sent) | {"headers": {"a": 1, "x-stream-offset": 0}})
        self.writer.basic_reject(take(self.writer, "jobs")[0].delivery_tag, requeue=False)
        self.assertEqual((tail.up_to(1), tail.last[1].headers["x-first-death-queue"]), ([0, 1], "jobs"))

    def test_a_deletion_cancels_consumers_with_and_without_credit(self):
        self.fill(self.writer, "log", 1)
        tails = [Tail(self.channel(), "first", prefetch, acks=False) for prefetch in (1, 2)]
        self.assertEqual([tail.up_to(0) for tail in tails], [[0], [0]])
        self.writer.queue_delete("log")
        for tail in tails:
            pump(tail.channel, lambda tail=tail: tail.is_cancelled)

    def test_refusals(self):
        def consume(channel, queue="log", offset="first", **options):
            channel.basic_qos(prefetch_count=1)
            channel.basic_consume(queue, print, arguments={"x-stream-offset": offset}, **options)

        self.writer.queue_declare("plain", durable=True)
        declare(self.writer, max_age="1D")
        declare(self.writer, "other", stream_max_segment_size_bytes=1000, stream_filter_size_bytes=32, initial_cluster_size=1)
        for code, text, act in [
            (406, "durable", lambda channel: declare(channel, "new", durable=False)),
            (406, "exclusive", lambda channel: channel.queue_declare("new", durable=True, exclusive=True, arguments=STREAM)),
            (406, "auto-delete", lambda channel: channel.queue_declare("new", durable=True, auto_delete=True, arguments=STREAM)),
            (406, "name", lambda channel: declare(channel, "")),
            (406, "x-max-age", lambda channel: declare(channel, "new", max_age="1d")),
            (406, "x-max-age", lambda channel: declare(channel, "new", max_age="0s")),
            (406, "x-max-age", lambda channel: declare(channel, "new", max_age=5)),
            (406, "x-max-age", lambda channel: declare(channel, "new", max_age="1D", queue_type="quorum")),
            (406, "x-message-ttl", lambda channel: declare(channel, "new", message_ttl=5)),
            (406, "x-dead-letter-exchange", lambda channel: declare(channel, "new", dead_letter_exchange="a")),
            (406, "inequivalent arg 'x-max-age'", lambda channel: declare(channel, max_age="24h")),
            (406, "inequivalent arg 'x-max-length-bytes'", lambda channel: declare(channel, max_age="1D", max_length_bytes=5)),
            (406, "inequivalent arg 'x-queue-type'", lambda channel: declare(channel, "plain")),
            (406, "inequivalent arg", lambda channel: declare(channel, queue_type="quorum")),
            (406, "prefetch", lambda channel: channel.basic_consume("log", print)),
            (406, "x-stream-offset", lambda channel: consume(channel, offset="3")),
            (406, "x-stream-offset", lambda channel: consume(channel, "plain")),
            (540, "stream", lambda channel: consume(channel, auto_ack=True)),
            (540, "basic.get", lambda channel: channel.basic_get("log")),
            (540, "queue.purge", lambda channel: channel.queue_purge("log")),
        ]:
            with self.subTest(text), self.refused(code, text):
                act(self.channel())


class Topics(Case):
    def metric(self, name):
        return int(self.broker.send("GET /metrics").body.decode().partition(f"\nplimsoll_{name} ")[2].split()[0])

    def test_arguments_are_its_retention_and_offsets_outlast_a_restart(self):
        channel = self.channel()
        for name, arguments, expected in [
            ("log", {}, (0, 0)),
            ("short", {"max_age": "2M", "max_length_bytes": 5000}, (60 * 86_400_000, 5000)),
            ("long", {"max_age": "999999999999Y"}, (2**64 - 1, 0)),
        ]:
            declare(channel, name, **arguments)
            self.fill(channel, name, 3)
            topic = self.queue(name)["settings"]["topic"]
            self.assertEqual((topic["retention_ms"], topic["retention_bytes"]), expected)
        self.restart(signal.SIGTERM)
        self.assertEqual([declare(self.channel(), name).message_count for name in ("log", "long")], [3, 3])
        self.assertEqual(Tail(self.channel(), 1).up_to(2), [1, 2])

    def test_a_topic_from_http_is_a_stream(self):
        self.broker.ask("PUT", "queue/log", topic={})
        self.broker.send("POST /api/v1/queue/log/messages", b"job").expect_success()
        (tail := Tail(channel := self.channel(), "first")).up_to(0)
        self.assertEqual((tail, tail.last[0].routing_key), ([(0, b"job")], "log"))
        for code, text, act in [
            (406, "retention_ms", lambda channel: declare(channel, max_age="1D")),
            (406, "it is a stream", lambda channel: declare(channel, queue_type="classic")),
            (406, "durable", lambda channel: channel.queue_declare("log", auto_delete=True)),
            (406, "x-expires", lambda channel: channel.queue_declare("log", durable=True, arguments={"x-expires": 1})),
            (406, "at most 262144", lambda channel: channel.basic_publish("", "log", bytes(300_000))),
            (406, "empty", lambda channel: channel.queue_delete("log", if_empty=True)),
        ]:
            with self.subTest(text), self.refused(code, text):
                act(self.channel())
        for name in ("x-stream-filter", "x-throttles"):
            (other := self.channel()).basic_qos(prefetch_count=1)
            with self.refused(406, name):
                other.basic_consume("log", print, arguments={name: "[]"})
        channel.queue_declare("log", durable=True, arguments={"x-max-age": "7D"})
        self.assertEqual((declare(channel).message_count, declare(channel).consumer_count), (1, 1))

    def test_after_deleted_messages_it_goes_on_and_tells_the_operator(self):
        declare(channel := self.channel())
        self.fill(channel, "log", 4)
        (slow := Tail(self.channel(), "first", prefetch=1, acks=False)).up_to(0)
        self.broker.ask("POST", "queue/log/purge")
        quiet = [Tail(self.channel(), offset) for offset in ("first", "last", "1h", 4)]
        self.fill(channel, "log", 1)
        self.assertEqual(([tail.up_to(4) for tail in quiet], self.metric("amqp_stream_gaps_total")), ([[4]] * 4, 0))
        slow.channel.basic_ack(1)
        self.assertEqual((slow.up_to(4), Tail(self.channel(), 2).up_to(4), self.metric("amqp_stream_gaps_total")), ([0, 4], [4], 2))
        self.assertRegex(self.broker.program.log(), r"goes on after deleted messages.*wanted\W+1\W+first\W+4")

    def test_consumers_that_do_not_read_take_little_memory_and_miss_nothing(self):
        def resident():
            with open(f"/proc/{self.broker.program.process.pid}/status") as status:
                return int(status.read().partition("VmHWM:")[2].split()[0]) << 10

        declare(channel := self.channel())
        for _ in range(40):
            channel.basic_publish("", "log", noise(200_000))
        consumes = (pika.spec.Basic.Consume(0, "log", str(tag), arguments={"x-stream-offset": "first"}) for tag in range(100))
        before, sent = resident(), [pika.spec.Basic.Qos(prefetch_count=1000), *consumes]
        with self.raw(OPEN + b"".join(method(1, one) for one in sent)):
            until(lambda: declare(channel).consumer_count == 100)
            connection = self.connect()
            tails = [Tail(connection.channel(), "first", prefetch=1000) for _ in range(3)]
            self.assertEqual([tail.up_to(39) for tail in tails], [list(range(40))] * 3)
            self.assertLess(resident() - before, 64 << 20)


class Subscriptions(Case):
    def subscribe(self, channel):
        declare(channel)
        self.broker.ask("PUT", "queue/billing", subscription={"topic": "log"}, retry_delay_ms=0)

    def test_it_is_consumed_like_any_queue_and_takes_no_publish(self):
        self.subscribe(channel := self.channel("failed"))
        self.fill(channel, "log", 2)
        self.assertEqual(channel.queue_declare("billing", passive=True).method.message_count, 2)
        for arguments in (letters_to("failed"), {}):
            channel.queue_declare("billing", durable=True, arguments=arguments)
        channel.exchange_declare("billing")
        channel.queue_bind("billing", "billing")
        channel.basic_nack(take(channel, "billing")[0].delivery_tag)
        got = []
        channel.basic_consume("billing", lambda *delivery: got.append(delivery[1:]))
        pump(channel, lambda: len(got) == 2)
        self.assertCountEqual([(body, delivery.redelivered) for delivery, _, body in got], [(b"0", True), (b"1", False)])
        channel.basic_ack(got[0][0].delivery_tag)
        channel.basic_reject(got[1][0].delivery_tag, requeue=False)
        self.assertEqual(take(channel, "failed")[2], got[1][2])
        until(lambda: not any(self.queue("billing")["messages"].values()))
        for text, act in [
            ('publish to "log"', lambda channel: channel.basic_publish("", "billing", b"")),
            ("bind that", lambda channel: channel.queue_bind("billing", "amq.fanout")),
            ("it is not a stream", lambda channel: declare(channel, "billing")),
            ("subscriptions", lambda channel: channel.queue_delete("log")),
        ]:
            with self.subTest(text), self.refused(406, text):
                act(self.channel())

    def test_at_a_full_topic_only_the_jobs_of_its_subscriptions_go_on(self):
        self.use_small_disk()
        self.subscribe(writer := self.channel("other"))
        for _ in range(30):
            writer.basic_publish("", "log", noise(200_000))
        admin = self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        worker, reader = (self.channel(password=self.broker.create_token(rights=["consume", "publish"])["token"]) for _ in range(2))
        take(worker, "billing")
        # Neither a delivery of the stream nor a finished job lets a publish pass.
        reader.basic_ack(take(reader, "billing")[0].delivery_tag)
        Tail(reader, "first", prefetch=1, acks=False).up_to(0)
        filler = self.enterContext(open(self.broker.directory / "data" / "filler", "wb", buffering=0))
        space = os.fstatvfs(filler.fileno())
        filler.write(bytes((space.f_bavail - space.f_blocks * 25 // 100) * space.f_frsize))
        until(lambda: b"QUEUE_FULL" in self.broker.send("POST /api/v1/queue/log/messages", b"").body)
        waiting = self.enterContext(ThreadPoolExecutor()).submit(reader.basic_publish, "", "log", b"")
        self.addCleanup(self.broker.program.close)
        until(self.is_blocked)
        worker.basic_publish("", "log", b"")
        self.channel(password=admin).basic_publish("", "other", b"")
        self.assertFalse(waiting.done())
        filler.truncate(0)
        until(waiting.done)
        waiting.result()
