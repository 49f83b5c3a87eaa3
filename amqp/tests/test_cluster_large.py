"""The largest messages and unchanged Celery, on one broker and on three nodes."""

import os

import test_frameworks
import test_large
from case import LONG, Cluster
from celery import chord


class Largest(test_large.Ways):
    body = os.urandom(32 << 20)

    def flags(self):
        return [*super().flags(), "--set=broker.amqp_payload_max=32MiB"]


class LargestOnThree(Largest, Cluster):
    def test_each_node_knows_a_raised_limit_at_once(self):
        for nth, node in enumerate(self.nodes * 2):
            self.broker.ask("PUT", f"queue/q{nth}", max_payload_bytes=1 << 20)
            node.send(f"POST /api/v1/queue/q{nth}/messages", bytes(1 << 20)).expect_success()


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
