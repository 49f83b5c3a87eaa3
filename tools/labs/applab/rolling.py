"""The nodes of a cluster restart one after another, behind a proxy and under a light load. Only /readyz says when the next may stop."""

import os
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timezone
from signal import SIGTERM

from case import Case
from jobs import STEPS
from sender import STEP, WEBHOOK, Request, Sender

ROUNDS = int(os.environ.get("ROUNDS", 5))
PAUSE_SECONDS = 2
# Its time, its kind, and the details.
Fault = tuple[float, str, str]


def clock(moment: float) -> str:
    """As in the brokers' logs."""
    return datetime.fromtimestamp(moment, timezone.utc).strftime("%H:%M:%S.%f")[:-3]


class Rolling(Case):
    def enter(self, phase: str) -> None:
        self.phases.append((time.time(), phase))
        self.say(f"{clock(time.time())} {phase}")

    @contextmanager
    def under_load(self, proxy: str) -> Iterator[None]:
        """Afterwards it waits for all jobs, and fails if there are `faults`."""
        self.phases: list[tuple[float, str]] = []
        self.brokers.put_behind(self.stack, proxy)
        self.over_http = self.deploy(["python", "node"])
        # Celery reads its rpc:// results without acks, so one can be lost with its connection.
        self.deploy(["celery"], queues=2, kinds=[kind for kind in STEPS if kind != "result"])
        self.deploy(["dramatiq"], queues=2)
        self.start_publishers(pause=0.5)
        queues = [queue for application in self.over_http for queue in application.queues]
        for queue in queues:
            self.brokers.nodes[0].ask("PATCH", f"queue/{queue}", webhook=WEBHOOK)
            # A queue's first message makes its log. Fifty of those at once are slow without any restart.
            job, named = {"number": 0, "name": "warm-up"}, 'Plimsoll-Headers: {"job":"step"}\r\n'
            self.brokers.nodes[0].send(f"POST /api/v1/queue/{queue}/messages", job, named).expect_success()
        self.start_workers(self.applications)
        self.wait("the workers run", lambda: [app.name for app in self.applications if ("second", 0) not in app.noted()])
        self.finish(self.applications)
        self.enter("all nodes run")
        sender = Sender(self.brokers.login(None), queues)
        try:
            time.sleep(PAUSE_SECONDS)
            yield
            # Until the proxy uses the last node again.
            time.sleep(6)
            sender.stop()
            self.drain(self.applications)
        finally:
            requests = sender.stop()
            faults = sorted(self.faults(requests))
            self.show(faults)
        assert not faults, f"{len(faults)} faults: see above"
        assert len({request.node for request in requests if request.node}) == len(self.brokers.nodes), "the proxy left a node out"

    def roll(self, name: str) -> None:
        for nth, node in enumerate(self.brokers.nodes):
            self.enter(f"{name}: node {nth + 1} stops")
            self.brokers.stop(nth, SIGTERM)
            self.enter(f"{name}: node {nth + 1} starts")
            node.start()
            self.brokers.wait_until_ready(nth)
        self.enter(f"{name} is over")

    def runs(self, step: str) -> dict[int, list[float]]:
        """When the workers over HTTP have noted it, by the job's number."""
        return {number: times for app in self.over_http for (name, number), times in app.times().items() if name == step}

    def faults(self, requests: list[Request]) -> Iterator[Fault]:
        runs = self.runs(STEP)
        waits = [runs[request.number][0] - request.began for request in requests if request.number in runs]
        confirmed = [request for request in requests if request.is_confirmed]
        self.say(f"{len(confirmed)} of {len(requests)} requests were confirmed; the slowest job ran after {max(waits, default=0):.2f} s")
        yield from ((request.began, "never ran", str(request)) for request in confirmed if request.number not in runs)

    def show(self, faults: list[Fault]) -> None:
        """The first few of each kind in each phase, and the logs around the very first of each kind."""
        groups = defaultdict(list)
        for moment, kind, details in faults:
            began, phase = max((entry for entry in self.phases if entry[0] <= moment), default=self.phases[0])
            groups[phase, kind].append(f"{clock(moment)}, {moment - began:.2f} s into it: {details}")
        for (phase, kind), lines in groups.items():
            print(f"--- {phase}: {len(lines)} {kind}", *lines[:3], *lines[3:][-1:], sep="\n")
        assert self.brokers.proxy
        logs = {f"node {nth + 1}": self.brokers.log(nth) for nth in range(len(self.brokers.nodes))} | {"proxy": self.brokers.proxy.log()}
        for kind, moment in {kind: moment for moment, kind, _ in reversed(faults)}.items():
            seconds = [clock(moment + offset)[:8] for offset in range(-6, 5)]
            for name, log in logs.items():
                lines = [line[:300] for line in log.splitlines() if any(second in line for second in seconds)]
                print(f"--- {name} around {clock(moment)} ({kind})", *lines, sep="\n")


class Unnoticed(Rolling):
    def faults(self, requests: list[Request]) -> Iterator[Fault]:
        yield from super().faults(requests)
        runs = self.runs(STEP)
        for request in requests:
            times = runs.get(request.number, [])
            if not request.is_confirmed:
                yield request.began, "failed", f"{request}; it ran {len(times)} times"
            if len(times) > 1:
                yield request.began, "ran twice", f"{request}; it ran at {', '.join(map(clock, times))}"
            if (wait := max([request.seconds, *(ran - request.began for ran in times[:1])])) >= PAUSE_SECONDS:
                yield request.began, "paused", f"{request}; it took {wait:.2f} s"
        for application in self.over_http:
            for (step, number), times in application.times().items():
                if step.startswith("again-"):
                    yield times[0], "used an attempt", f"{application.name} noted {step} {number}"

    def check(self, proxy: str) -> None:
        with self.running(nodes=3), self.under_load(proxy):
            for nth in range(ROUNDS):
                self.roll(f"round {nth + 1}")

    def test_haproxy(self) -> None:
        self.check("haproxy")

    def test_nginx(self) -> None:
        self.check("nginx")


class Upgrade(Rolling):
    """EARLIER is the program of a release. Its nodes close their ports without warning, so requests may fail."""

    def test_nothing_is_lost(self) -> None:
        with self.running(nodes=3, program=os.environ["EARLIER"]), self.under_load("haproxy"):
            self.brokers.install(os.environ["PLIMSOLL"])
            self.roll("the upgrade")
