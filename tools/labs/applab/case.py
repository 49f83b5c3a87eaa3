"""The base of all cases: the steps from which they are made, and the report of one that fails."""

import os
import signal
import time
import unittest
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

from application import Application, log_tail
from brokers import Brokers
from jobs import STEPS
from testkit import clear_environment

clear_environment()
QUEUES = 50
# Three times as long as a lease, or a client's timeout.
STANDSTILL_SECONDS = 90


class Standstill(AssertionError):
    pass


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.stack = self.enterContext(ExitStack())
        self.applications: list[Application] = []
        self._began = time.monotonic()

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self._began:5.0f} s  {text}", flush=True)

    @contextmanager
    def running(self, nodes: int, mebibytes: int | None = None, program: str = os.environ["PLIMSOLL"]) -> Iterator[None]:
        """Starts the brokers, and reports their state if the block fails."""
        print(f"\n{self.id()}")
        self.brokers = Brokers(self.stack, nodes, mebibytes, program)
        try:
            yield
        except Exception:
            self._report()
            raise

    def _report(self) -> None:
        for application in self.applications:
            print(application.logs())
        if self.brokers.proxy:
            print(log_tail("the proxy", self.brokers.proxy.log()))
        for nth, node in enumerate(self.brokers.nodes, 1):
            print(log_tail(f"node {nth}", node.program.log()))
            print(self.brokers.command("pressure", str(node.directory / "data")).stdout)
        backlogs = self.brokers.backlogs()
        for application in self.applications:
            own = Counter({queue: count for queue, count in backlogs.items() if count and queue.startswith(application.name)})
            for queue, count in own.most_common(2):
                print(f"--- {queue} has {count} messages\n{self.brokers.command('queue', 'explain', queue).stdout}")

    def deploy(
        self, frameworks: Sequence[str], queues: int = QUEUES, name: str = "shop", tenant: bool = False, kinds: Iterable[str] = STEPS
    ) -> list[Application]:
        """An application for each framework. They divide the queues among them. With `tenant` they are a tenant of that name."""
        for nth, framework in enumerate(frameworks):
            share = len(range(nth, queues, len(frameworks)))
            application = Application(f"{name}-{framework}", framework, share, lambda: self.brokers.login(name if tenant else None), kinds)
            self.applications.append(self.stack.enter_context(closing(application)))
        return self.applications[-len(frameworks) :]

    def wait(self, what: str, pending: Callable[[], list[str]]) -> None:
        """`pending` describes the state of each thing that is not done. One that stays the same is a standstill, even if others change."""
        since: dict[str, float] = {}
        said = time.monotonic()
        while states := pending():
            for application in self.applications:
                for role, program in application.programs.items():
                    assert program.process.poll() is None, f"{application.name}'s {role} has ended"
            now, text = time.monotonic(), f"waiting until {what}: {'; '.join(states)}"
            if now - min(since.setdefault(state, now) for state in states) > STANDSTILL_SECONDS:
                raise Standstill(f"for {STANDSTILL_SECONDS} s, while {text}")
            if now > said + 30:
                said = now
                self.say(text)
            time.sleep(0.25)
        self.say(what)

    def wait_until_full(self) -> None:
        self.wait("the disk is full", lambda: [] if self.is_full() else [self.count_accepted()])
        self.say(f"accepted: {self.count_accepted()}")

    def is_full(self) -> bool:
        return all("disk" in self.brokers.explain(application.queues[0])["concerns"] for application in self.applications)

    def count_accepted(self) -> str:
        return ", ".join(f"{application.name} {len(application.accepted())}" for application in self.applications)

    def start_publishers(self, pause: float, **variables: str) -> None:
        """Starts all web publishers at the same moment, and leaves them running."""
        for application in self.applications:
            application.start("web", PAUSE=str(pause), **variables)
        for application in self.applications:
            application.programs["web"].line()
        for application in self.applications:
            application.programs["web"].release()

    def fill(self) -> None:
        self.start_publishers(pause=0)
        self.wait_until_full()
        assert all(len(application.accepted()) >= len(STEPS) for application in self.applications)

    def start_workers(self, applications: Sequence[Application]) -> None:
        for application in applications:
            application.start("worker")

    def stop_workers(self, applications: Sequence[Application]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda application: application.stop("worker"), applications))
        self.say("the workers have stopped")

    def finish(self, applications: Sequence[Application], share: float = 1) -> None:
        """Waits until each application has done this share of the steps that it lacks now. Newer jobs do not count as progress."""
        owed = {application: application.missing() for application in applications}

        def pending() -> list[str]:
            return [
                f"{application.name} lacks {len(rest)}, such as {min(rest)} and {max(rest)}"
                for application, steps in owed.items()
                if len(rest := steps - application.noted()) > (1 - share) * len(steps)
            ]

        self.wait(f"{share:.0%} of {sum(map(len, owed.values()))} steps are done", pending)

    def drain(self, applications: Sequence[Application]) -> None:
        """Ends the publishing. Empty queues then show that every ack was taken, and that no job has died."""
        names = tuple(application.name for application in applications)

        def pending() -> list[str]:
            backlog = sum(count for queue, count in self.brokers.backlogs().items() if queue.startswith(names))
            return [f"{backlog} messages"] if backlog else []

        for application in applications:
            application.programs["web"].process.send_signal(signal.SIGUSR1)
        self.finish(applications)
        self.wait("the queues are empty", pending)
        self.say(f"accepted: {self.count_accepted()}")
