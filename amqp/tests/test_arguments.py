"""Lengths, priorities and the single active consumer, in stored queues and in memory."""

import signal
import socket
import threading
import time

from case import Case, drain, letters_to, pump, take
from pika import BasicProperties
from pika.exceptions import NackError
from testkit import until

KINDS = {"stored": {"durable": True}, "memory": {"auto_delete": True}}
SINGLE = {"x-single-active-consumer": True}


def numbers(*bounds):
    return [b"%d" % nth for nth in range(*bounds)]


def consume(channel, queue, **options):
    """The bodies that arrive. The consumer's tag is the queue's name."""
    got = []
    channel.basic_consume(queue, lambda *all: got.append(all[3]), consumer_tag=queue, **options)
    return got


def rank(channel, queue, priorities):
    for priority in priorities:
        channel.basic_publish("", queue, str(priority), BasicProperties(priority=priority))


class Arguments(Case):
    def kinds(self, arguments, prefix=""):
        for kind, flags in KINDS.items():
            self.channel().queue_declare(prefix + kind, arguments=arguments, **flags)
            yield prefix + kind

    def test_a_paused_queue_keeps_its_length(self):
        channel = self.channel()
        channel.queue_declare("q", durable=True, arguments={"x-max-length": 2})
        self.command("queue", "pause", "q")
        self.fill(channel, "q", 5)
        self.assertEqual(self.queue("q")["messages"]["ready"], 2)
        self.command("queue", "resume", "q")
        self.assertEqual(drain(channel, "q"), numbers(3, 5))

    def test_a_length_counts_ready_messages(self):
        channel = self.channel()
        for queue in self.kinds({"x-max-length": 1}):
            channel.basic_publish("", queue, b"held")
            tag = take(channel, queue)[0].delivery_tag
            self.fill(channel, queue, 3)
            channel.basic_nack(tag)
            self.assertEqual(drain(channel, queue), [b"2"])
        for queue in self.kinds({"x-max-length-bytes": 1_500, "x-overflow": "reject-publish"}, "refusing-"):
            channel.basic_publish("", queue, bytes(1_000))
            take(channel, queue)
            channel.basic_publish("", queue, bytes(1_000))
            with self.assertRaises(NackError):
                channel.basic_publish("", queue, bytes(1_000))

    def test_what_a_waiting_consumer_takes_needs_no_room(self):
        for queue in self.kinds({"x-max-length": 0}):
            worker, burst = self.channel(), self.connect().channel()
            self.fill(worker, queue, 1)
            self.assertEqual(drain(worker, queue), [])
            got = consume(worker, queue)
            worker.queue_declare(queue, passive=True)
            for body in numbers(20):
                burst._impl.basic_publish("", queue, body)
            burst.close()
            pump(worker, lambda got=got: got == numbers(20))

    def test_overflow_goes_to_the_dead_letter_exchange(self):
        channel = self.channel("letters")
        for overflow, kept, letters in [("drop-head", numbers(3, 5), numbers(3)), ("reject-publish-dlx", numbers(2), numbers(2, 5))]:
            publisher = self.connect().channel()
            publisher.queue_declare(overflow, arguments=letters_to("letters") | {"x-max-length": 2, "x-overflow": overflow})
            self.fill(publisher, overflow, 5)
            got = [take(channel, "letters") for _ in letters]
            self.assertEqual([(of.headers["x-first-death-reason"], body) for _, of, body in got], [("maxlen", of) for of in letters])
            self.assertEqual(drain(publisher, overflow), kept)

    def test_a_get_sees_the_dead_letters_of_its_channels_rejections(self):
        channel = self.channel("letters")
        channel.queue_declare("jobs", durable=True, arguments=letters_to("letters"))
        for count in [1, 10] * 5:
            self.fill(channel, "jobs", count)
            for _ in range(count):
                channel.basic_nack(take(channel, "jobs")[0].delivery_tag, requeue=False)
            self.assertEqual(drain(channel, "letters"), numbers(count))

    def test_a_full_queue_stops_no_other_of_a_fanout(self):
        channel, worker = self.channel("healthy", "jobs"), self.connect().channel()
        self.addCleanup(self.broker.program.close)
        for queue in ["healthy", *self.kinds({"x-max-length": 2, "x-overflow": "reject-publish"})]:
            channel.queue_bind(queue, "amq.fanout")
        self.fill(channel, "jobs", 1)
        take(worker, "jobs")
        for _ in range(15):
            worker.basic_publish("amq.fanout", "", bytes(100_000))
        until(lambda: self.queue("healthy")["messages"]["ready"] == 15)
        self.assertEqual([len(drain(worker, queue)) for queue in KINDS], [2, 2])

    def test_a_close_waits_until_full_queues_have_stored_its_publishes(self):
        connection = self.connect()
        connection.channel().queue_declare("refusing", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
        self.full("strict")
        self.full("deep", max_messages=0, max_queue_depth=1)
        for queue in ("refusing", "strict", "deep"):
            self.fill(connection.channel(), queue, 3)
        closing = threading.Thread(target=connection.close, daemon=True)
        closing.start()
        self.addCleanup(self.broker.program.close)
        closing.join(5)
        self.assertTrue(closing.is_alive())
        self.broker.ask("PATCH", "queue/strict", max_messages=0)
        until(lambda: not closing.is_alive())
        self.restart()
        self.assertEqual([self.queue(name)["messages"]["ready"] for name in ("refusing", "strict", "deep")], [1, 3, 3])

    def test_priorities_up_to_255_keep_their_order_also_after_a_restart_and_a_restore(self):
        order = [255, 254, 200, 128, 75, 43, 42, 11, 10, 0]
        for queue in self.kinds({"x-max-priority": 255}):
            rank(self.channel(), queue, order[::2] + order[:0:-2])
            self.assertEqual(drain(self.channel(), queue), [b"%d" % one for one in order])
        channel = self.channel()
        channel.queue_declare("high", durable=True, arguments={"x-max-priority": 255})
        rank(channel, "high", order[::-1])
        channel.basic_ack(channel.basic_get("high")[0].delivery_tag)
        channel.basic_get("high")
        channel.close()
        self.restart()
        backup = str(self.broker.directory / "backup")
        self.command("backup", "save", backup, "--queue", "high")
        self.broker.ask("DELETE", "queue/high")
        self.command("backup", "restore", backup, "--queue", "high", "--resume")
        self.assertEqual(drain(self.channel(), "high"), [b"%d" % one for one in order[1:]])

    def test_eleven_priorities_are_kept_apart(self):
        channel = self.channel()
        for queue in self.kinds({"x-max-priority": 10}):
            rank(channel, queue, [*range(11), 200])
            self.assertEqual(drain(self.channel(), queue), [b"10", b"200", *numbers(9, -1, -1)])
        self.broker.ask("PUT", "queue/ordered", ordering_key=[{"header": "key"}])
        for queue in ("quorum", "ordered"):
            channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
        channel.basic_publish("", "ordered", b"", BasicProperties(priority=0, headers={"key": "k"}))
        rank(channel, "quorum", [3, None, 9, 10])
        self.restart()
        backup = str(self.broker.directory / "backup")
        self.command("backup", "save", backup, "--queue", "quorum")
        self.broker.ask("DELETE", "queue/quorum")
        self.command("backup", "restore", backup, "--queue", "quorum", "--resume")
        self.assertEqual(drain(self.channel(), "quorum"), [b"10", b"9", b"None", b"3"])

    def test_one_consumer_is_active_and_the_next_goes_on_in_order(self):
        for queue in self.kinds(SINGLE):
            with self.refused(403, "exclusive"):
                consume(self.channel(), queue, exclusive=True)
            first, second, third = channels = [self.channel() for _ in range(3)]
            first.basic_qos(prefetch_count=2)
            second.basic_qos(prefetch_count=4)
            # Nodes compare in whole milliseconds when their consumers came, so each comes in a later one.
            got = [time.sleep(0.002) or consume(channel, queue) for channel in channels]
            self.fill(third, queue, 6)
            pump(first, lambda got=got: got[0] == numbers(2))
            counts = third.queue_declare(queue, passive=True).method
            self.assertEqual((counts.message_count, counts.consumer_count), (4, 3))
            first.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)
            pump(second, lambda got=got: got[1] == numbers(4))
            second.basic_cancel(queue)
            pump(third, lambda got=got: got[2] == numbers(4, 6))
            consume(second, queue)
            third.queue_delete(queue)
            pump(second, lambda of=second: not of.consumer_tags)


class FullDisk(Case):
    def test_priorities_overflow_and_a_change_of_consumer_at_zero_bytes(self):
        self.use_small_disk()
        first, second = self.channel("letters"), self.channel()
        first.queue_declare("jobs", arguments=SINGLE | letters_to("letters") | {"x-max-length": 3, "x-max-priority": 10})
        first.basic_qos(prefetch_count=2)
        held = consume(first, "jobs")
        rank(second, "jobs", [1])
        pump(first, lambda: held)
        rank(second, "jobs", [10])
        pump(first, lambda: len(held) == 2)
        rank(second, "jobs", [0, 9, 10])
        filler, is_full = self.fill_disk()
        first.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)

        def has_dropped():
            counts = self.broker.ask("GET", "queue/jobs")["messages"]
            return is_full() and (counts["ready"], counts["in_flight"]) == (3, 0)

        # A consumer that is there already may take all five: the length counts only what consumers leave.
        pump(second, has_dropped)
        got = consume(second, "jobs")
        pump(second, lambda: is_full() and got == [b"10", b"9", b"0"])
        second.basic_ack(0, multiple=True)
        second.close()
        self.restart(signal.SIGTERM)
        filler.truncate(0)
        channel = self.channel()
        self.assertEqual([take(channel, "letters")[2] for _ in held] + drain(channel, "jobs"), held)
