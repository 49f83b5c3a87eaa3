#!/usr/bin/env python3
"""Measures the outbox, beside Procrastinate and pg-boss on the same PostgreSQL. README.md has the method."""
# mypy: disable-error-code="import-not-found"

import argparse
import os
import shutil
import signal
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "tools/testkit/python"))

import psycopg  # noqa: E402
from plimsoll_client import Client  # noqa: E402
from plimsoll_client.outbox import outbox  # noqa: E402
from postgres import Postgres  # noqa: E402
from testkit import Broker, Program, clear_environment, summary, until  # noqa: E402

TURN_SECONDS = 600
# The command of each peer, its share of the jobs, and whether any of them is unfinished.
PEERS = {
    "pg-boss": (["node", "peer-pg-boss.mjs"], 1, "SELECT FROM pgboss.job WHERE state < 'completed' LIMIT 1"),
    "Procrastinate": ([sys.executable, str(HERE / "peer-procrastinate.py")], 20, "SELECT FROM procrastinate_jobs LIMIT 1"),
}


class Site:
    """An empty database, and a new broker."""

    def __init__(self, stack: ExitStack, program: str) -> None:
        self._stack, self._program = stack, program
        with psycopg.connect(dbname="template1", autocommit=True) as connection:
            for statement in ("DROP DATABASE postgres WITH (FORCE)", "CREATE DATABASE postgres"):
                connection.execute(statement)
        self.database = stack.enter_context(closing(psycopg.connect(autocommit=True)))
        self.database.execute(subprocess.run([program, "relay", "--schema"], check=True, capture_output=True, text=True).stdout)
        self.broker = stack.enter_context(closing(Broker(program)))
        self.client = stack.enter_context(Client(self.broker.url))
        self.jobs = self.client.job_queue("node", max_queue_depth=0, result_retention_ms=0)
        self.jobs.declare()

    def start(self, *command: str) -> Program:
        return self._stack.enter_context(closing(Program(command, {"PLIMSOLL_URL": self.broker.url})))

    def start_relay(self) -> None:
        self.start(self._program, "relay", "--database", "postgres://")

    def start_worker(self) -> Program:
        worker = self.start("node", "jobs.mjs", "node", "work")
        self.jobs.enqueue("nothing", {"count": 1})
        worker.line()
        return worker

    def settle(self) -> None:
        for statement in ("VACUUM ANALYZE", "CHECKPOINT"):
            self.database.execute(statement)

    def lone_ms(self) -> float:
        worker, times = self.start_worker(), []
        self.start_relay()
        for _ in range(200):
            time.sleep(0.02)
            with self.database.transaction():
                outbox(self.jobs, self.database).enqueue("nothing", {"count": 1})
                begun = time.monotonic()
            times.append(worker.event() - begun)
        return float(statistics.median(times) * 1_000)

    def relay_rate(self, count: int, has_worker: bool) -> float:
        worker = self.start_worker() if has_worker else None
        outbox(self.jobs, self.database).enqueue("nothing", {"count": count})
        copies = "INSERT INTO plimsoll_outbox (queue, message, settings) SELECT queue, message, settings FROM plimsoll_outbox"
        self.database.execute(f"{copies}, generate_series(2, {count})")
        self.settle()
        begun = time.monotonic()
        self.start_relay()
        if worker:
            worker.line(TURN_SECONDS)
        until(lambda: not self.database.execute("SELECT FROM plimsoll_outbox WHERE id = %s", [count]).rowcount, TURN_SECONDS)
        return count / (time.monotonic() - begun)

    def peer_rate(self, name: str, jobs: int) -> float:
        command, share, unfinished = PEERS[name]
        peer = self.start(*command, str(count := jobs // share))
        peer.line(TURN_SECONDS)
        self.settle()
        begun = time.monotonic()
        peer.release()
        peer.line(TURN_SECONDS)
        until(lambda: not self.database.execute(unfinished).rowcount)
        return count / (time.monotonic() - begun)

    def measure(self, name: str, jobs: int) -> float:
        if name in PEERS:
            return self.peer_rate(name, jobs)
        return self.lone_ms() if name == "lone job, ms" else self.relay_rate(jobs, has_worker=name != "relay")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath, help="a release build of plimsoll")
    parser.add_argument("--rounds", type=int, default=5, help="at least 2")
    parser.add_argument("--jobs", type=int, default=100_000, help="in each backlog; Procrastinate gets a twentieth")
    arguments = parser.parse_args()
    clear_environment()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Node looks for packages beside a program.
    for file in ("jobs.mjs", "peer-pg-boss.mjs"):
        shutil.copy(HERE / file, ".")
    figures: dict[str, list[float]] = {name: [] for name in ("lone job, ms", "relay", "relay and worker", *PEERS)}
    with closing(Postgres("the benchmark", fsync="on")) as server:
        os.environ.update(server.environment)
        for nth in range(arguments.rounds):
            for name in list(figures)[:: -1 if nth % 2 else 1]:
                with ExitStack() as stack:
                    figures[name].append(Site(stack, arguments.program).measure(name, arguments.jobs))
                print(f"round {nth + 1}, {name}: {figures[name][-1]:.5g}", file=sys.stderr, flush=True)
    for name, values in figures.items():
        print(f"{name}: {statistics.median(values):.5g}")
    for name in ("relay", "relay and worker"):
        ratios = (rate / max(figures[peer][nth] for peer in PEERS) for nth, rate in enumerate(figures[name]))
        print(f"{name} to the faster peer: {summary(ratios)}")


main()
