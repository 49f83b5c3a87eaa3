"""Ordinary patterns in which a confirmed message could get lost."""

import itertools
import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

from case import Case, drain, letters_to, pump, take
from pika import BasicProperties
from testkit import noise, until

FULL = {"x-max-length": 1, "x-overflow": "reject-publish"}


class Order(Case):
    def forward(self, source, target):
        channel = self.connect().channel()
        channel.basic_qos(prefetch_count=2)
        channel.basic_consume(source, lambda of, got, _, body: (of.basic_publish("", target, body), of.basic_ack(got.delivery_tag)))
        return channel

    def reach_level_hard(self):
        self.broker.ask("PATCH", "limits", disk={"soft": {"share": "98%"}, "hard": {"share": "97%"}})
        until(lambda: self.queue("done", "/explain")["publish"] and self.broker.ask("GET", "node")["level"] == "hard")

    def test_an_ack_waits_for_the_publish_before_it_and_other_channels_go_on(self):
        channel = self.channel("jobs", "other")
        channel.queue_declare("next", arguments=FULL)
        self.fill(channel, "jobs", 5)
        self.fill(channel, "other", 1)
        worker = self.forward("jobs", "next")
        pump(worker, self.is_blocked)
        other = worker.connection.channel()
        other.basic_ack(take(other, "other")[0].delivery_tag)
        until(lambda: self.queue("other")["totals"]["acked"] == 1)
        self.restart(signal.SIGTERM)
        channel = self.channel()
        self.assertEqual(drain(channel, "next") + drain(channel, "jobs"), [b"0", b"1", b"2", b"3", b"4"])

    def test_workers_that_feed_each_others_full_queues_go_on(self):
        channel = self.channel()
        for queue in "ab":
            self.full(queue)
            channel.basic_publish("", queue, b"old")
        for source, target in ("ab", "ba"):
            worker = self.connect().channel()
            tag = take(worker, source)[0].delivery_tag
            worker.basic_publish("", target, source.encode())
            worker.basic_ack(tag)
        self.addCleanup(self.broker.program.close)
        self.assertEqual([take(channel, queue)[2] for queue in "ab"], [b"b", b"a"])

    def test_a_job_is_finished_only_when_its_successors_are_in_its_full_queue(self):
        channel, worker = self.channel(), self.connect().channel()
        self.addCleanup(self.broker.program.close)
        for queue, settings, kept in [
            ("count", {}, [b"a", b"b"]),
            ("ready", {"max_messages": 0, "max_ready": 1}, [b"a", b"b"]),
            ("bytes", {"max_messages": 0, "max_bytes": 1_500}, [b"a", b"b"]),
            ("drops", {"overflow": "drop_oldest"}, [b"b"]),
        ]:
            self.full(queue, **settings)
            channel.basic_publish("", queue, bytes(1_000))
            tag = take(worker, queue)[0].delivery_tag
            for body in (b"a", b"b"):
                worker.basic_publish("", queue, body * 1_000)
            worker.basic_ack(tag)
            until(lambda of=queue: self.queue(of)["totals"]["acked"] == 1)
            self.assertEqual(self.queue(queue)["totals"]["published"], 3, queue)
            self.assertEqual([body[:1] for body in drain(channel, queue)], kept)

    def test_a_worker_of_a_full_queue_may_publish_more_than_is_read_before_its_ack(self):
        channel, worker = self.channel(), self.connect().channel()
        self.addCleanup(self.broker.program.close)
        for queue, publisher in [("same", worker), ("second", worker.connection.channel())]:
            self.full(queue, max_messages=12)
            self.fill(channel, queue, 12)
            for _ in [take(worker, queue) for _ in range(12)]:
                publisher.basic_publish("", queue, bytes(100_000))
            worker.basic_ack(0, multiple=True)
            until(lambda of=queue: self.queue(of)["totals"]["acked"] == self.queue(of)["messages"]["ready"] == 12)

    def test_a_worker_of_a_full_queue_may_await_a_reply_before_its_ack(self):
        channel, worker = self.channel(), self.connect().channel()
        second = worker.connection.channel()
        self.addCleanup(self.broker.program.close)
        self.full("own")
        self.fill(channel, "own", 1)
        for publisher, command in [(worker, lambda: worker.queue_declare("own", passive=True)), (second, second.close)]:
            tag = take(worker, "own")[0].delivery_tag
            publisher.basic_publish("", "own", b"next")
            command()
            worker.basic_ack(tag)
        self.assertEqual(drain(worker, "own"), [b"next"])

    def test_waiting_publishes_enter_a_full_queue_as_it_is_consumed(self):
        channel, publisher = self.channel(), self.connect().channel()
        self.addCleanup(self.broker.program.close)
        self.full("short")
        bodies, got = [b"%d" % nth for nth in range(100)], []
        for body in bodies:
            publisher.basic_publish("", "short", body)
        channel.basic_consume("short", lambda *delivery: got.append(delivery[3]), auto_ack=True)
        pump(channel, lambda: got == bodies)

    def test_a_worker_feeds_its_own_queue_in_memory_when_that_has_its_share(self):
        channel, body = self.channel(), bytes(250_000)
        channel.queue_declare("own", auto_delete=True)
        publisher, worker = self.connect().channel(), self.connect().channel()
        self.addCleanup(self.broker.program.close)

        def ready():
            return channel.queue_declare("own", passive=True).method.message_count

        for sent in itertools.count(1):
            publisher.basic_publish("", "own", body)
            until(lambda count=sent: ready() == count or self.is_blocked())
            if ready() < sent:
                break
        tag = take(worker, "own")[0].delivery_tag
        for _ in range(3):
            worker.basic_publish("", "own", body)
        worker.basic_ack(tag)
        until(lambda: ready() > sent)

    def test_an_ack_after_a_failed_publish_gives_the_job_back(self):
        self.broker.ask("PUT", "queue/ordered", ordering_key=[{"header": "needed"}])
        self.fill(self.channel("jobs"), "jobs", 1)
        for publish in [("none", "", b""), ("", "ordered", b""), ("", "jobs", bytes((16 << 20) + 1))]:
            worker = self.connect().channel()
            tag = take(worker, "jobs")[0].delivery_tag
            # Both leave before the refusal is read.
            worker._impl.basic_publish(*publish)
            worker._impl.basic_ack(tag)
            with self.refused(404 if publish[0] else 406):
                pump(worker, lambda: False)
        self.assertEqual(take(self.channel(), "jobs")[2], b"0")

    def test_workers_and_dead_letters_go_on_at_level_hard(self):
        self.use_small_disk()
        channel = self.channel("jobs", "done")
        channel.queue_declare("next", arguments=letters_to("done", ttl=1))
        self.fill(channel, "jobs", 20)
        self.reach_level_hard()
        self.addCleanup(self.broker.program.close)
        pump(self.forward("jobs", "next"), lambda: self.queue("done")["messages"]["ready"] == 20)
        self.assertEqual(drain(channel, "done"), [b"%d" % nth for nth in range(20)])

    def test_a_worker_feeds_its_own_full_queue_at_level_hard(self):
        self.use_small_disk()
        channel = self.channel("done")
        self.full("own")
        self.fill(channel, "own", 1)
        self.reach_level_hard()
        worker = self.forward("own", "own")
        self.addCleanup(self.broker.program.close)
        pump(worker, lambda: self.queue("own")["totals"]["acked"] >= 20)

    def test_a_worker_may_publish_on_a_second_channel_at_level_hard(self):
        self.use_small_disk()
        worker = self.channel("jobs", "done")
        self.fill(worker, "jobs", 20)
        self.reach_level_hard()
        second = worker.connection.channel()
        second.confirm_delivery()
        self.addCleanup(self.broker.program.close)
        for _ in range(20):
            tag = take(worker, "jobs")[0].delivery_tag
            second.basic_publish("", "done", noise(3_000))
            worker.basic_ack(tag)
        self.assertEqual(len(drain(self.channel(), "done")), 20)

    def test_acks_that_pass_a_second_channel_do_not_strand_its_publishes_at_level_hard(self):
        self.use_small_disk()
        worker = self.channel("jobs", "done")
        self.fill(worker, "jobs", 50)
        self.reach_level_hard()
        second = worker.connection.channel()
        self.addCleanup(self.broker.program.close)
        for tag in [take(worker, "jobs")[0].delivery_tag for _ in range(50)]:
            # All leave in one write.
            second._impl.basic_publish("", "done", noise(3_000))
            worker._impl.basic_ack(tag)
        pump(worker, lambda: self.queue("done")["messages"]["ready"] == 50)

    def test_at_zero_bytes_a_worker_that_publishes_keeps_its_job_and_others_go_on(self):
        self.use_small_disk()
        channel = self.channel("jobs", "done", "other")
        for queue in ("jobs", "other"):
            self.fill(channel, queue, 20)
        filler, is_full = self.fill_disk()
        pump(self.forward("jobs", "done"), lambda: is_full() and self.is_blocked())
        self.addCleanup(self.broker.program.close)
        self.assertIn("publish refused", str(self.broker.ask("GET", "amqp/connections")))
        self.assertEqual(len(drain(channel, "other")), 20)
        self.restart(signal.SIGTERM)
        filler.truncate(0)
        pump(self.forward("jobs", "done"), lambda: self.queue("done")["messages"]["ready"] == 20)
        self.assertEqual(drain(self.channel(), "done"), [b"%d" % nth for nth in range(20)])


class Deletion(Case):
    def test_a_queue_that_is_declared_as_it_expires_exists(self):
        channel = self.channel("work")

        def publish(number):
            own = self.channel()
            for nth in range(8):
                own.queue_declare(f"delay{number}", durable=True, arguments=letters_to("work", ttl=20) | {"x-expires": 2_000})
                until = time.monotonic() + 1.996 + (nth + number) % 8 * 0.002
                own.basic_publish("", f"delay{number}", b"", mandatory=True)
                time.sleep(max(0, until - time.monotonic()))

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(publish, range(6)))
        until(lambda: [of["name"] for of in self.broker.ask("GET", "queue")["queues"]] == ["work"])
        self.assertEqual(len(drain(channel, "work")), 48)

    def test_an_exchange_that_is_declared_as_it_deletes_itself_exists(self):
        channel = self.channel()
        for _ in range(100):
            channel.exchange_declare("x", "fanout", durable=True, auto_delete=True)
            channel.queue_declare("mine", exclusive=True)
            channel.queue_bind("mine", "x")
            channel.basic_publish("x", "", b"", mandatory=True)
            channel.queue_delete("mine")

    def test_dead_letters_leave_before_their_queue_is_deleted(self):
        channel = self.channel()
        channel.queue_declare("letters", arguments=FULL)
        self.fill(channel, "letters", 1)
        for name in ("exclusive", "auto_delete"):
            owner, got = self.channel(), []
            owner.queue_declare(name, arguments=letters_to("letters"), **{name: True})
            self.fill(owner, name, 300)
            owner.basic_consume(name, lambda *all, got=got: got.append(all))
            pump(owner, lambda got=got: len(got) == 300)
            owner.basic_nack(300, multiple=True, requeue=False)
            owner.connection.close()
        self.broker.ask("PATCH", "queue/letters", max_ready=None)
        until(lambda: len(self.broker.ask("GET", "queue")["queues"]) == 1)
        self.assertEqual(self.queue("letters")["messages"]["ready"], 601)

    def test_a_rejection_that_waits_for_a_publish_keeps_its_queue(self):
        channel = self.channel("letters")
        channel.queue_declare("full", arguments=FULL)
        self.fill(channel, "full", 1)
        for name in ("exclusive", "auto_delete"):
            worker = self.connect().channel()
            worker.queue_declare(name, arguments=letters_to("letters"), **{name: True})
            self.fill(channel, name, 1)
            tag = next(worker.consume(name))[0].delivery_tag
            worker.basic_publish("", "full", b"")
            worker.basic_reject(tag, requeue=False)
            worker.cancel()
            worker.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)
        time.sleep(2)
        self.broker.ask("PATCH", "queue/full", max_ready=None)
        until(lambda: len(self.broker.ask("GET", "queue")["queues"]) == 2)
        self.assertEqual(len(drain(channel, "letters")), 2)

    def test_a_client_gets_its_exclusive_queue_again_while_the_old_letters_wait(self):
        channel = self.channel()
        channel.queue_declare("letters", exclusive=True, arguments=FULL)
        for _ in range(3):
            owner = self.channel()
            owner.queue_declare("mine", exclusive=True, arguments=letters_to("letters"))
            self.fill(owner, "mine", 1)
            owner.basic_reject(take(owner, "mine")[0].delivery_tag, requeue=False)
            owner.connection.close()
        for _ in range(3):
            take(channel, "letters")
        until(lambda: not self.broker.ask("GET", "queue")["queues"])

    def test_a_delay_queue_outlasts_its_last_message(self):
        channel = self.channel("work")
        channel.queue_declare("delay", arguments=letters_to("work", ttl=3_000) | {"x-expires": 3_000})
        time.sleep(0.3)
        channel.basic_publish("", "delay", b"late", mandatory=True)
        self.assertEqual(take(channel, "work")[2], b"late")


class Drops(Case):
    def flags(self):
        return [*super().flags(), "--set", "http.body_budget=8MiB"]

    def test_a_subscriber_that_is_behind_makes_its_publisher_wait(self):
        subscriber, publisher, got = self.channel(), self.channel(), []
        subscriber.queue_declare("events", exclusive=True)
        with ThreadPoolExecutor() as pool:
            sent = pool.submit(lambda: [publisher.basic_publish("", "events", bytes([nth]) * 100_000) for nth in range(60)])
            until(lambda: sent.done() or self.is_blocked())
            subscriber.basic_consume("events", lambda *all: got.append(all[3][0]), auto_ack=True)
            pump(subscriber, lambda: 59 in got)
        self.assertEqual(got, list(range(60)))

    def test_a_republished_message_passes_its_delay_queues_again_and_a_real_cycle_ends(self):
        channel, headers = self.channel("work"), None
        for queue, to in [("first", "second"), ("second", "work"), ("ping", "pong"), ("pong", "ping")]:
            channel.queue_declare(queue, arguments=letters_to(to, ttl=1))
        for _ in range(3):
            channel.basic_publish("", "first", b"", BasicProperties(headers=headers))
            headers = take(channel, "work")[1].headers
        channel.basic_publish("", "ping", b"", BasicProperties(headers=headers))
        until(lambda: "cycle" in str(self.queue("pong", "/explain")["dead_letters"]))

    def test_a_letter_that_one_queue_refuses_reaches_the_others_once(self):
        channel = self.channel("rest")
        channel.queue_declare("full", exclusive=True, arguments=FULL)
        channel.queue_declare("a", arguments={"x-dead-letter-exchange": "amq.fanout", "x-message-ttl": 1})
        for queue in ("full", "rest"):
            channel.queue_bind(queue, "amq.fanout")
        for body in (b"0", b"1", b"2", b"3"):
            channel.basic_publish("", "a", body)
            self.assertEqual(take(channel, "rest")[2], body)

    def test_a_damaged_letter_holds_up_no_other(self):
        channel = self.channel()
        channel.queue_declare("full", arguments=FULL)
        channel.queue_declare("a", arguments=letters_to("full") | {"x-max-priority": 2})
        self.fill(channel, "full", 1)
        for priority, body in enumerate([b"to be damaged", b"whole"]):
            channel.basic_publish("", "a", body, BasicProperties(priority=priority))
            channel.basic_reject(take(channel, "a")[0].delivery_tag, requeue=False)
        self.restart(signal.SIGTERM)
        for path in filter(os.path.isfile, (self.broker.directory / "data" / "logs").rglob("*")):
            with path.open("r+b") as file:
                if (at := file.read().find(b"to be damaged")) >= 0:
                    os.pwrite(file.fileno(), b"?", at)
        self.broker.ask("PATCH", "queue/full", max_ready=None)
        channel = self.channel()
        self.assertEqual([take(channel, "full")[2] for _ in range(2)], [b"0", b"whole"])

    def test_what_a_client_asks_to_drop_is_counted_by_reason(self):
        channel = self.channel()
        channel.queue_declare("mine", exclusive=True, arguments={"x-max-length": 2})
        channel.basic_publish("", "mine", b"", BasicProperties(expiration="1"))
        time.sleep(0.01)
        self.fill(channel, "mine", 3)
        channel.basic_reject(take(channel, "mine")[0].delivery_tag, requeue=False)
        for drop in (channel.queue_purge, channel.queue_delete):
            drop("mine")
            self.fill(channel, "mine", 1)
        metrics = self.broker.send("GET /metrics").body.decode()
        for reason in ("expired", "overflow", "rejected", "purged", "queue_deleted", "unroutable"):
            self.assertIn(f'\nplimsoll_amqp_dropped_messages_total{{reason="{reason}"}} 1\n', metrics)

    def test_copies_for_many_queues_wait_for_memory(self):
        channel, queues = self.channel(*map(str, range(100))), range(100)
        for queue in queues:
            channel.queue_bind(str(queue), "amq.fanout")
        before, burst = self.peak_mib(), self.connect().channel()
        for _ in range(150):
            burst._impl.basic_publish("amq.fanout", "", b"", BasicProperties(headers={f"h{nth}": "v" * 20 for nth in range(60)}))
        burst.close()
        self.assertEqual({self.queue(str(queue))["messages"]["ready"] for queue in queues}, {150})
        self.assertLess(self.peak_mib() - before, 120)

    def peak_mib(self):
        with open(f"/proc/{self.broker.program.process.pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("VmHWM")) >> 10


class Silence(Case):
    def test_a_delay_works_on_every_way_and_in_every_type(self):
        channel = self.channel("a")
        channel.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
        channel.exchange_declare("unbound", arguments={"alternate-exchange": "later"})
        channel.queue_declare("dies", arguments={"x-dead-letter-exchange": "later", "x-message-ttl": Decimal(1)})
        channel.exchange_bind("later", "amq.fanout")
        channel.queue_bind("a", "later")
        for exchange in ("later", "unbound", "amq.fanout", ""):
            for delay in (600_000, "600000", Decimal("600000.5"), -1):
                channel.basic_publish(exchange, "dies", b"", BasicProperties(headers={"x-delay": delay}))
        until(lambda: [self.queue("a")["messages"][state] for state in ("delayed", "ready")] == [12, 4])

    def test_what_would_have_no_effect_is_refused_and_each_close_is_logged(self):
        self.broker.ask("PUT", "queue/a")
        for code, text, act in [
            (406, "x-priority", lambda of: of.basic_consume("a", print, arguments={"x-priority": 5})),
            (406, "x-max-age", lambda of: of.queue_declare("b", arguments={"x-max-age": "1D"})),
            (406, "message_ttl_ms", lambda of: of.queue_declare("a", arguments={"x-message-ttl": 5})),
            (406, "alternate-exchange", lambda of: of.exchange_declare("x", arguments={"alternate-exchange": 5})),
            (406, "header CC", lambda of: of.basic_publish("", "a", b"", BasicProperties(headers={"CC": "b"}))),
            (540, "prefetch_size", lambda of: of.basic_qos(prefetch_size=1)),
        ]:
            with self.refused(code, text):
                act(self.channel())
            until(lambda text=text: text in self.broker.program.log())
        self.connect(heartbeat=1)
        with self.raw(b"GET / HTTP/1.1\r\n"):
            until(lambda: all(text in self.broker.program.log() for text in ("missed 3 heartbeats", "does not speak")))

    def test_a_queue_from_http_passes_expired_messages_on(self):
        self.broker.ask("PUT", "queue/a")
        channel = self.channel("letters")
        channel.queue_declare("a", arguments=letters_to("letters"))
        channel.basic_publish("", "a", b"x", BasicProperties(expiration="1"))
        self.assertEqual(take(channel, "letters")[2], b"x")
