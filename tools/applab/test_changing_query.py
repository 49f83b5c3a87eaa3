"""A newsletter whose query gives other rows in each attempt. Its group is twelve times as large as its queue."""

import os
import shutil
from contextlib import closing

from application import Application
from case import Case
from plimsoll_client import Client

COUNT = 1_200


class ChangingQuery(Case):
    """The first attempt fails with a half-stored group, the second is killed with a complete one, and the third ends well."""

    def check(self, framework: str) -> None:
        shutil.copy("app_newsletter.mjs", os.environ["NODE_PROJECT"])
        with self.running(nodes=1):
            login = self.brokers.login(None)
            news = self.stack.enter_context(closing(Application("news", framework, 1, lambda: login)))
            self.applications.append(news)
            worker = news._commands["worker"]
            worker[:] = [word.replace(f"app_{framework}", "app_newsletter") for word in worker]
            with Client(login["PLIMSOLL_URL"], token=login["PLIMSOLL_TOKEN"]) as client:
                queue = client.job_queue(news.queues[0], max_queue_depth=100, retry_delay_ms=500)
                queue.enqueue("newsletter", {"count": COUNT})
            self.start_workers([news])
            steps = {("report", 0), *(("run", attempt) for attempt in (1, 2, 3)), *(("mail", number) for number in range(2, 2 + COUNT))}
            self.wait("all steps are done", lambda: [f"{len(rest)} steps"] if (rest := steps - news.noted()) else [])
            self.wait("the queue is empty", lambda: [f"{count} messages"] if (count := self.brokers.backlogs()[news.queues[0]]) else [])
            times = news.times()
            self.assertEqual({step: len(moments) for step, moments in times.items()}, dict.fromkeys(steps, 1))
            self.assertGreaterEqual(times["report", 0], max(moments for (step, _), moments in times.items() if step == "mail"))

    def test_python(self) -> None:
        self.check("python")

    def test_node(self) -> None:
        self.check("node")
