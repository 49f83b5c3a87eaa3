"""Real workers of Celery and Dramatiq, which get only a URL."""

import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter

import amqp
from case import LONG, Case, drain, take
from celery import Celery, group
from pika import BasicProperties
from testkit import DEADLINE_SECONDS, Program, noise_text, until


class Workers(Case):
    def setUp(self):
        super().setUp()
        self.done = self.broker.directory / "done"
        self.done.touch()
        self.environment = {"BROKER_URL": self.url, "DONE": str(self.done), "C_FORCE_ROOT": "1"}

    def start(self, *arguments):
        worker = Program(["setsid", sys.executable, "-m", *arguments], self.environment)
        self.addCleanup(worker.close)
        self.addCleanup(os.killpg, worker.process.pid, signal.SIGKILL)

    def worker(self, *flags):
        self.start("celery", "--app=celery_tasks", "worker", "--concurrency=2", "--without-mingle", *flags)

    def app(self, **settings):
        app = self.enterContext(Celery(broker=self.url, backend="rpc://"))
        app.conf.update(settings)
        return app

    def noted(self):
        return [line.split() for line in self.done.read_text().splitlines()]

    def until_noted(self, numbers):
        until(lambda: {int(line[0]) for line in self.noted()} >= set(numbers), LONG)


class Frameworks(Workers):
    def test_celery_calls_waits_retries_groups_pings_and_tells(self):
        app, events = self.app(), []
        add = app.signature("celery_tasks.add")
        with app.connection() as connection:
            receiver = app.events.Receiver(connection, handlers={"*": lambda event: events.append(event["type"])})
            listening = receiver.itercapture(timeout=DEADLINE_SECONDS, wakeup=False)
            # With mingle, as by default.
            self.start("celery", "--app=celery_tasks", "worker", "--concurrency=2", "--task-events", "--hostname=one@host")
            next(listening)
            self.assertEqual(add.delay(2, 3).get(DEADLINE_SECONDS), 5)
            while "task-succeeded" not in events:
                next(listening)
        self.assertEqual(add.apply_async((1, 1), countdown=0.5).get(DEADLINE_SECONDS), 2)
        self.assertEqual(app.send_task("celery_tasks.third_try").get(DEADLINE_SECONDS), 2)
        (job,) = (job for job in self.broker.ask("GET", "jobs")["jobs"] if job["job"] == "celery_tasks.third_try")
        (failing,), (worker,) = job["failing"], self.broker.ask("GET", "workers?queue=celery")["workers"]
        self.assertEqual((job["celery"], job["failed"], failing["worker"]), (True, 2, worker["name"]))
        self.assertRegex(worker["name"], r"^amqp .* \(one@host\)$")
        self.assertEqual(group(add.clone((nth, nth)) for nth in range(20))().get(DEADLINE_SECONDS), list(range(0, 40, 2)))
        self.assertEqual(app.control.inspect(["one@host"], timeout=DEADLINE_SECONDS).ping(), {"one@host": {"ok": "pong"}})

    def test_celery_waits_on_a_full_disk_and_loses_nothing_in_a_kill(self):
        self.use_small_disk()
        app, sent = self.app(broker_transport_options={"confirm_publish": True}, task_publish_retry_policy={"max_retries": None}), []

        def publish():
            for number in range(500):
                app.send_task("celery_tasks.note", (number, noise_text(200_000)), ignore_result=True)
                sent.append(number)

        threading.Thread(target=publish, daemon=True).start()
        until(lambda: self.broker.ask("GET", "node")["level"] == "hard", LONG)
        self.assertLess(len(sent), 330)
        self.worker()
        self.until_noted([50])
        self.restart()
        self.until_noted(range(500))

    def send_until_held_off(self, make_room):
        """Celery's own defaults have no confirms, and break a connection that is not read for a second."""
        app, sent, has_room = self.app(), [], threading.Event()

        def publish():
            while not has_room.is_set():
                sent.append(app.send_task("celery_tasks.note", (0, noise_text(20_000)), ignore_result=True).id)

        publisher = threading.Thread(target=publish, daemon=True)
        publisher.start()
        until(self.is_blocked, LONG)
        time.sleep(2)
        before = len(sent)
        time.sleep(3)
        self.assertEqual(len(sent), before)
        has_room.set()
        make_room()
        publisher.join(LONG)
        self.assertFalse(publisher.is_alive())
        until(lambda: self.queue("celery")["messages"]["ready"] >= len(sent))
        channel = self.channel()
        self.assertEqual([channel.basic_get("celery", auto_ack=True)[1].correlation_id for _ in sent], sent)
        self.assertEqual(drain(channel, "celery"), [])

    def test_celery_without_confirms_waits_on_a_full_disk(self):
        self.use_small_disk()
        self.channel("celery")
        filler, _ = self.fill_disk()
        self.send_until_held_off(lambda: filler.truncate(0))

    def test_celery_without_confirms_waits_at_a_full_queue(self):
        self.full("celery", max_messages=10)
        self.send_until_held_off(lambda: self.broker.ask("PATCH", "queue/celery", max_messages=0))

    def test_an_operators_throttle_holds_for_celery(self):
        app, limit = self.app(), {"count": 9, "per_ms": 3_600_000}
        for number in range(20):
            app.send_task("celery_tasks.note", (number,), ignore_result=True)
        only = {"header": "task", "is": ["celery_tasks.note"]}
        self.broker.ask("PATCH", "queue/celery", throttles=[{"name": "api", "limits": [limit], "only": only}])
        self.worker()
        self.assertEqual(app.send_task("celery_tasks.add", (1, 2)).get(DEADLINE_SECONDS), 3)
        until(lambda: self.queue("celery")["totals"]["acked"] == 10)
        self.assertEqual(sorted(int(line[0]) for line in self.noted()), list(range(9)))

    def test_a_countdown_waits_in_the_broker_if_the_queue_names_its_header(self):
        app = self.app(broker_transport_options={"confirm_publish": True})
        self.channel("celery")
        self.broker.ask("PATCH", "queue/celery", delay_header="eta")
        for number, more in enumerate([{"countdown": 3_600}, {"countdown": 10**9}, {"countdown": -5}, {"eta": "soon"}, {}]):
            app.send_task("celery_tasks.note", (number,), ignore_result=True, **more)
        app.send_task("celery_tasks.note", (5,), ignore_result=True, eta="2999-01-01T00:00:00")
        counts = self.queue("celery")["messages"]
        self.assertEqual((counts["delayed"], counts["ready"]), (3, 3))
        self.assertIn("ordering_key", self.command("queue", "declare", "b", "delay_header=eta", 'ordering_key=["fairness_key"]', code=2))

    def test_a_throttled_queue_keeps_a_countdown_unasked(self):
        app, channel = self.app(broker_transport_options={"confirm_publish": True}), self.channel("celery", "free")
        self.broker.ask("PATCH", "queue/celery", throttles=[{"name": "api", "limits": [{"count": 5, "per_ms": 1_000}]}])
        for queue, expected in [("celery", (1, 1)), ("free", (0, 2))]:
            app.send_task("celery_tasks.note", (0,), ignore_result=True, countdown=3_600, queue=queue)
            channel.basic_publish("", queue, b"no task", BasicProperties(headers={"eta": "2999-01-01T00:00:00Z"}))
            counts = self.queue(queue)["messages"]
            self.assertEqual((counts["delayed"], counts["ready"]), expected)

    def test_the_prefetch_of_celery_holds_for_all_its_queues_and_they_take_turns(self):
        app, publisher = self.app(broker_transport_options={"confirm_publish": True}), self.channel(*"abcdwxyz")
        for tasks, other in zip("abcd" * 10, "wxyz" * 10, strict=True):
            app.send_task("celery_tasks.note", (0,), ignore_result=True, queue=tasks)
            publisher.basic_publish("", other, b"no task")
        connection = self.enterContext(amqp.Connection(f"127.0.0.1:{self.port}"))
        for queues, held in [("abcd", 2), ("wxyz", 8)]:
            channel, got = connection.channel(), []
            channel.basic_qos(0, 2, False)
            for queue in queues:
                channel.basic_consume(queue, callback=got.append)
            for acked in range(20):
                while len(got) < held + acked:
                    connection.drain_events(DEADLINE_SECONDS)
                channel.queue_declare(queues[0], passive=True)
                self.assertEqual(len(got), held + acked)
                channel.basic_ack(got[acked].delivery_tag)
            self.assertEqual({message.delivery_info["routing_key"] for message in got}, set(queues))
        undone = re.search(rb"\nplimsoll_deliveries_undone_total (\d+)", self.broker.send("GET /metrics").body)
        self.assertLessEqual(int(undone[1]), 8)

    def test_dramatiq_runs_delays_retries_and_gives_up(self):
        send = "from dramatiq_actors import note; note.send('now'); note.send('fails'); note.send_with_options(args=['later'], delay=300)"
        subprocess.run([sys.executable, "-c", send], env=os.environ | self.environment, check=True)
        self.start("dramatiq", "dramatiq_actors", "--processes=1", "--threads=2")
        self.assertIn(b"fails", take(self.channel(), "default.XQ")[2])
        until(lambda: Counter(line[0] for line in self.noted()) == {"now": 1, "later": 1, "fails": 2})
