"""A newsletter whose query gives other rows in each run."""

import os
import shutil
from contextlib import closing

from application import Application, Step
from case import Case
from jobs import random_payload
from plimsoll_client import Client, PlimsollError

COUNT = 1_200
# So many large mails exceed the room for follow-ups, but fit once the backlog is gone.
LARGE_COUNT = 200


class Newsletter(Case):
    def prepare(self, framework: str, processes: int) -> tuple[Application, Client]:
        shutil.copy("app_newsletter.mjs", os.environ["NODE_PROJECT"])
        login = self.brokers.login(None)
        news = self.stack.enter_context(closing(Application("news", framework, 1, lambda: login)))
        self.applications.append(news)
        worker = news._commands["worker"]
        worker[:] = [*(word.replace(f"app_{framework}", "app_newsletter") for word in worker), f"--processes={processes}"]
        return news, self.stack.enter_context(Client(login["PLIMSOLL_URL"], token=login["PLIMSOLL_TOKEN"], timeout_ms=5_000))

    def work(self, news: Application) -> None:
        """An empty queue has no dead job either."""
        self.start_workers([news])
        self.wait("the last step has run", lambda: [] if ("report", 0) in news.noted() else [f"{len(news.noted())} steps are done"])
        self.wait("the queue is empty", lambda: [f"{count} messages"] if (count := self.brokers.backlogs()[news.queues[0]]) else [])

    def assert_each_ran_once(self, news: Application, **numbers: range) -> None:
        times = news.times()
        steps: list[Step] = [("report", 0), *((step, number) for step in numbers for number in numbers[step])]
        self.assertEqual({step: len(moments) for step, moments in times.items()}, dict.fromkeys(steps, 1))
        self.assertGreaterEqual(times["report", 0], max(moments for (step, _), moments in times.items() if step == "mail"))


class ChangingQuery(Newsletter):
    """The first attempt fails with a half-stored group, the second is killed with a complete one, and the third ends well."""

    def check(self, framework: str) -> None:
        with self.running(nodes=1):
            news, client = self.prepare(framework, processes=2)
            client.job_queue(news.queues[0], max_queue_depth=100, retry_delay_ms=500).enqueue("newsletter", {"count": COUNT})
            self.work(news)
            self.assert_each_ran_once(news, run=range(1, 4), mail=range(2, 2 + COUNT))

    def test_python(self) -> None:
        self.check("python")

    def test_node(self) -> None:
        self.check("node")


class GivingWay(Newsletter):
    """The job holds the worker's only place, and its group needs the disk space of the jobs behind it."""

    def check(self, framework: str) -> None:
        with self.running(nodes=1, mebibytes=128):
            self.brokers.take_space(56)
            news, client = self.prepare(framework, processes=1)
            queue, backlog = client.job_queue(news.queues[0], max_attempts=1, retry_delay_ms=500), 0
            queue.enqueue("large_newsletter", {"count": LARGE_COUNT})
            while not self.is_full():
                try:
                    queue.enqueue("backlog", {"number": backlog, "text": random_payload()}, key=f"backlog-{backlog}")
                    backlog += 1
                except PlimsollError as error:
                    self.assertIn(error.code, ("ERR_LIMITED", "CONNECTION_FAILED"))
            self.say(f"{backlog} jobs have filled the disk")
            self.work(news)
            runs = max(number for step, number in news.noted() if step == "run")
            self.say(f"the newsletter has run {runs} times")
            self.assertGreater(runs, 1)
            self.assert_each_ran_once(news, run=range(1, runs + 1), mail=range(runs, runs + LARGE_COUNT), backlog=range(backlog))

    def test_python(self) -> None:
        self.check("python")

    def test_node(self) -> None:
        self.check("node")
