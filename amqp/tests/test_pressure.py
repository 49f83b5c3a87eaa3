"""Jobs that publish finish on a full disk, and pressure drops no publish."""

import os
import signal
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pika
from case import LONG, OPEN, Case, drain, method, pump, take
from testkit import noise, until


def publishes(queue, count, size=4_000):
    head = method(1, pika.spec.Basic.Publish(routing_key=queue)) + pika.frame.Header(1, size, pika.BasicProperties()).marshal()
    return b"".join(head + pika.frame.Body(1, noise(size)).marshal() for _ in range(count))


class Pressure(Case):
    def setUp(self):
        super().setUp()
        self.use_small_disk()
        self.fill(self.channel("jobs", "done"), "jobs", 2)

    def brokers(self):
        return [self.broker]

    def reach_level_hard(self):
        """Gives the files that take the space."""
        fillers = []
        for broker in self.brokers():
            self.assertTrue((broker.directory / "data").is_mount())
            filler = self.enterContext(open(broker.directory / "data" / "filler", "wb", buffering=0))
            fillers.append(filler)

            def is_hard(broker=broker, filler=filler):
                space = os.fstatvfs(filler.fileno())
                surplus = max(0, space.f_bavail - space.f_blocks * 19 // 100)
                filler.write(bytes(surplus * space.f_frsize))
                return not surplus and broker.ask("GET", "node")["level"] == "hard"

            until(is_hard)
        return fillers

    def begin(self, call, *arguments):
        """Runs what may wait until the test ends."""
        future = self.enterContext(ThreadPoolExecutor()).submit(call, *arguments)
        self.addCleanup(lambda: [broker.program.close() for broker in self.brokers()])
        return future

    def publish(self, channel, body=b"next", queue="done"):
        return self.begin(channel.basic_publish, "", queue, body)

    def ready(self, queue="done"):
        return self.queue(queue)["messages"]["ready"]

    def until_blocked(self, count):
        until(lambda: sum(bool(one["blocked"]) for one in self.broker.ask("GET", "amqp/connections")["connections"]) == count)


class Breaks(Pressure):
    def test_a_connection_that_breaks_while_it_is_not_read_raises_the_alert(self):
        [filler] = self.reach_level_hard()
        with socket.create_connection(("127.0.0.1", self.port), timeout=3) as web:
            web.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.assertRaises(TimeoutError, web.sendall, OPEN + publishes("done", 5_000))
            self.until_blocked(1)
            time.sleep(2)
        filler.truncate(0)
        until(lambda: "amqp_lost" in str(self.broker.ask("GET", "attention")))


class FollowUps(Pressure):
    def flags(self):
        return [*super().flags(), "--set", "http.body_budget=8MiB"]

    def test_a_second_connection_goes_on_once_its_worker_consumes_and_after_its_ack_and_its_cancel(self):
        self.reach_level_hard()
        second, worker = self.channel(), self.channel()
        early = self.publish(second)
        until(self.is_blocked)
        worker.basic_ack(next(worker.consume("jobs"))[0].delivery_tag)
        early.result(LONG)
        worker.cancel()
        worker.close()
        self.publish(second, noise(1_200_000)).result(LONG)
        self.assertEqual(self.ready(), 2)

    def test_another_token_a_reader_of_results_and_a_former_worker_wait(self):
        self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        tokens = [self.broker.create_token(rights=["publish", "consume", "declare"], tenant="shop")["token"] for _ in range(4)]
        worker, _, reader, former = (self.channel(password=token) for token in tokens)
        reader.queue_declare("results", durable=True, auto_delete=True)
        for channel, queue in [(worker, "jobs"), (reader, "results"), (former, "jobs")]:
            channel.basic_consume(queue, lambda *_: None)
        former.connection.close()
        self.reach_level_hard()
        first, *_ = (self.publish(self.channel(password=token)) for token in tokens)
        first.result(LONG)
        self.until_blocked(3)
        self.assertEqual(self.ready(), 1)

    def test_publishers_of_another_address_wait_and_leave_memory_to_the_worker(self):
        self.reach_level_hard()
        take(self.channel(), "jobs")
        for _ in range(12):
            web = self.enterContext(socket.create_connection(("127.0.0.1", self.port), source_address=("127.0.0.2", 0)))
            self.begin(web.sendall, OPEN + publishes("done", 300))
        self.until_blocked(12)
        self.assertGreaterEqual(self.broker.ask("GET", "node")["http"]["body_budget_free_bytes"], 2 << 20)
        self.publish(self.channel(), noise(100_000)).result(LONG)
        self.assertEqual(self.ready(), 1)

    def test_a_job_passes_the_depth_only_of_its_workers_queues_and_explain_names_it(self):
        worker, second = self.channel(), self.channel()
        self.fill(second, "done", 1)
        for queue in ("jobs", "done"):
            self.broker.ask("PATCH", f"queue/{queue}", max_queue_depth=1)
        take(worker, "jobs")
        self.publish(second, queue="jobs").result(LONG)
        waiting = self.publish(second)
        until(lambda: "job 1 waits" in str(self.queue("jobs", "/explain")))
        self.command("queue", "declare", "done", "--change", "max_queue_depth=0")
        waiting.result(LONG)

    def test_a_job_that_waits_at_zero_bytes_keeps_its_only_attempt_through_its_timeout_and_a_stop(self):
        worker, second = self.channel(), self.channel()
        worker.queue_declare("once", durable=True, arguments={"x-delivery-limit": 0, "x-consumer-timeout": 6_000})
        self.fill(worker, "once", 1)
        filler, is_full = self.fill_disk()
        self.publish(second)
        take(worker, "once")
        timeout = time.monotonic() + 10
        pump(worker, lambda: is_full() and time.monotonic() > timeout)
        self.restart(signal.SIGTERM)
        filler.truncate(0)
        self.assertEqual(take(self.channel(), "once")[2], b"0")


class Kept(Pressure):
    def test_a_stop_stores_what_waits_and_what_was_sent_behind_it(self):
        self.reach_level_hard()
        with self.raw(OPEN + publishes("done", 270)):
            until(self.is_blocked)
            self.restart(signal.SIGTERM)
        self.assertEqual(self.ready(), 270)

    def test_what_a_client_leaves_behind_is_stored_unless_it_has_asked_for_confirms(self):
        self.reach_level_hard()
        confirm = method(1, pika.spec.Confirm.Select())
        with self.raw(OPEN + publishes("done", 5)), self.raw(OPEN + confirm + publishes("jobs", 1)):
            self.until_blocked(2)
        until(lambda: self.ready() == 5, LONG)
        self.assertEqual(self.ready("jobs"), 2)

    def test_a_publisher_that_waits_needs_no_heartbeats(self):
        [filler] = self.reach_level_hard()
        channel = self.connect(heartbeat=2).channel()
        channel.basic_publish("", "done", b"new")
        self.connect(heartbeat=3)
        until(lambda: "heartbeats of 3s" in self.broker.program.log())
        self.assertNotIn("heartbeats of 2s", self.broker.program.log())
        filler.truncate(0)
        until(self.ready)


class Results(Case):
    def flags(self):
        return [*super().flags(), "--set", "http.body_budget=8MiB"]

    def test_unread_results_go_to_the_disk_and_their_queue_is_listed(self):
        channel, expires = self.channel(blocked_connection_timeout=5), {"x-expires": 86_400_000}
        channel.queue_declare("results", auto_delete=True, arguments=expires)
        channel.queue_declare("control", auto_delete=True, arguments=expires | {"x-message-ttl": 300_000})
        for _ in range(50):
            channel.basic_publish("", "results", bytes(100_000))
        self.assertEqual([queue["name"] for queue in self.broker.ask("GET", "queue")["queues"]], ["results"])
        self.restart()
        channel = self.channel()
        self.assertEqual(len(drain(channel, "results")), 50)
        channel.basic_cancel(channel.basic_consume("results", print))
        until(lambda: not self.broker.ask("GET", "queue")["queues"])
