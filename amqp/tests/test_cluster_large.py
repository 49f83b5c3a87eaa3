"""The largest messages and unchanged Celery, on one broker and on three nodes."""

import os

import test_frameworks
import test_large
from case import LONG, Cluster, take
from celery import chord
from testkit import until


class Largest(test_large.Ways):
    body = os.urandom(32 << 20)

    def flags(self):
        return [*super().flags(), "--set=broker.amqp_payload_max=32MiB"]


class LargestOnThree(Largest, Cluster):
    def test_each_node_knows_a_raised_limit_at_once(self):
        for nth, node in enumerate(self.nodes * 2):
            self.broker.ask("PUT", f"queue/q{nth}", max_payload_bytes=1 << 20)
            node.send(f"POST /api/v1/queue/q{nth}/messages", bytes(1 << 20)).expect_success()


class FullDisks(test_large.Large, Cluster):
    def prepare(self, data):
        data.mkdir()
        self.mount(data, "256m")

    def hold(self, count):
        """Publishes so many messages and takes them. Gives the channel."""
        self.broker.ask("PUT", "queue/q")
        channel = self.channel()
        for _ in range(count):
            channel.basic_publish("", "q", self.body)
            take(channel, "q")
        return channel

    def test_a_dead_message_that_cannot_be_copied_does_not_keep_a_purged_backlog(self):
        self.body = os.urandom(4 << 20)
        channel = self.hold(1)
        channel.basic_reject(1, requeue=False)
        for _ in range(25):
            channel.basic_publish("", "q", self.body)
        for node in self.nodes:
            self.fill_disk(node)
        self.broker.ask("POST", "queue/q/purge")
        self.assertRecovers(1)

    def test_dead_messages_in_all_volumes_are_copied(self):
        channel = self.hold(100)
        for tag in range(1, 100, 10):
            channel.basic_reject(tag, requeue=False)
        for node in self.nodes:
            self.fill_disk(node)
        channel.basic_ack(0, multiple=True)
        self.assertRecovers(10)

    def assertRecovers(self, dead):
        until(lambda: all(node.ask("GET", "node")["level"] in ("ok", "soft") for node in self.nodes), LONG)
        self.kill(self.leader("q"))
        until(lambda: self.broker.send("POST /api/v1/queue/q/redrive", b'{"all":true}').status == 200, LONG)
        channel = self.channel()
        for _ in range(dead):
            self.assertBody(take(channel, "q")[2])
        until(lambda: self.broker.send("POST /api/v1/queue/q/messages", b"new").status == 201, LONG)


class Celery(test_frameworks.Workers):
    def test_an_argument_and_a_result_of_5_mb(self):
        self.worker()
        self.assertEqual(len(self.app().send_task("celery_tasks.add", ("x" * 5_000_000, "y")).get(LONG)), 5_000_001)

    def test_a_chord_of_1000_tasks(self):
        # The backend rpc has no chords. With this one, a message names all tasks of the chord.
        (results := self.broker.directory / "results").mkdir()
        self.environment["CELERY_RESULT_BACKEND"] = backend = f"file://{results}"
        self.worker()
        app = self.app(result_backend=backend)
        tasks = [app.signature("celery_tasks.add", (nth, 0)) for nth in range(1_000)]
        self.assertEqual(chord(tasks, app=app)(app.signature("celery_tasks.add", ([],))).get(3 * LONG), list(range(1_000)))


class CeleryOnThree(Celery, Cluster):
    pass
