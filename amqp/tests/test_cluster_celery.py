"""Celery on three nodes, which gets only their URLs."""

import threading

import test_frameworks
from amqp.exceptions import MessageNacked
from case import LONG, Cluster
from testkit import DEADLINE_SECONDS, noise_text, until


class Workers(test_frameworks.Workers, Cluster):
    def worker_on(self, nth):
        """It moves to the next node if this one fails."""
        urls = self.url.split(";")
        self.environment["BROKER_URL"] = ";".join(urls[nth:] + urls[:nth])
        self.worker("--task-events", f"--hostname=on{nth}@host")

    def until_pinged(self, app, *workers):
        names = {f"on{nth}@host" for nth in workers}
        until(lambda: set(app.control.inspect(timeout=2).ping() or ()) == names, LONG)


class Calls(Workers):
    def test_results_and_pings_pass_between_nodes(self):
        app = self.app()
        for nth in (1, 2):
            self.worker_on(nth)
        self.until_pinged(app, 1, 2)
        self.assertEqual(app.send_task("celery_tasks.third_try").get(DEADLINE_SECONDS), 2)


class FullDisks(Workers):
    def prepare(self, data):
        data.mkdir()
        self.mount(data, "256m")

    def test_publishers_wait_workers_go_on_and_a_killed_node_loses_no_task(self):
        app, sent = self.app(broker_transport_options={"confirm_publish": True}, task_publish_retry_policy={"max_retries": None}), []

        def publish():
            for number in range(1_400):
                while True:
                    try:
                        app.send_task("celery_tasks.note", (number, noise_text(200_000)), ignore_result=True)
                        break
                    except MessageNacked:
                        continue
                sent.append(number)

        threading.Thread(target=publish, daemon=True).start()
        until(lambda: any(of["blocked"] for of in self.broker.ask("GET", "amqp/connections")["connections"]), LONG)
        self.assertLess(len(sent), 1_340)
        lost = self.leader("celery")
        self.worker_on(lost)
        self.until_noted([50])
        self.kill(lost)
        self.until_noted(range(1_400))
        self.until_pinged(app, lost)
