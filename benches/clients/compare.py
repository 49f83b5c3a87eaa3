#!/usr/bin/env python3
"""Compares the clients with BullMQ, Celery and Dramatiq, or watches a worker's memory. README.md has the method."""

import argparse
import os
import shutil
import signal
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "tools/testkit/python"))

from testkit import Broker, Program, clear_environment, until  # noqa: E402

PEERS = {"node": ["bullmq"], "threads": ["celery", "dramatiq"], "asyncio": ["celery", "dramatiq"], "processes": ["prefork"]}
BULK = 5_000


@contextmanager
def servers(program: str, valkey: str) -> Iterator[dict[str, str]]:
    with closing(Broker(program)) as broker, tempfile.TemporaryDirectory() as data, socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = str(probe.getsockname()[1])
        probe.close()
        durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        with closing(Program([valkey, "--bind", "127.0.0.1", "--port", port, "--dir", data, *durable])) as server:
            until(lambda: "Ready to accept" in server.line())
            yield {"PLIMSOLL_URL": broker.url, "VALKEY_PORT": port, "COUNTERS": data}


class System:
    """A worker and a publisher that stay up, so that no turn pays for a start."""

    def __init__(self, name: str, environment: dict[str, str], stack: ExitStack) -> None:
        command = ["node", "jobs.mjs"] if name in ("node", "bullmq") else [sys.executable, str(HERE / "jobs.py")]
        self.worker, self.publisher = (
            stack.enter_context(closing(Program([*command, name, role], environment))) for role in ("work", "publish")
        )

    def publish(self, count: int, callers: int) -> None:
        assert self.publisher.process.stdin
        self.publisher.process.stdin.write(f"{count} {callers}\n".encode())
        self.publisher.process.stdin.flush()

    def seconds(self, count: int, callers: int) -> float:
        """From the first publish until all handlers have run."""
        self.publish(count, callers)
        return float(self.worker.event()) - float(self.publisher.event())

    def lone_ms(self) -> float:
        time.sleep(0.01)
        return self.seconds(1, 1) * 1_000


def compare(systems: dict[str, System], rounds: int, jobs: int) -> None:
    rows = {"64 callers": (jobs, 64), "1 caller": (jobs // 4, 1)}
    figures: dict[str, dict[str, list[float]]] = {row: {name: [] for name in systems} for row in (*rows, "lone job, ms")}
    for system in systems.values():
        system.seconds(jobs // 2, 64)
    for nth in range(rounds):
        for name in list(systems)[:: -1 if nth % 2 else 1]:
            for row, (count, callers) in rows.items():
                figures[row][name].append(count / systems[name].seconds(count, callers))
            figures["lone job, ms"][name].append(statistics.median(systems[name].lone_ms() for _ in range(9)))
            print(f"round {nth + 1}, {name}:", *(f"{of[name][nth]:.5g}" for of in figures.values()), file=sys.stderr, flush=True)
    for row, of in figures.items():
        print(f"{row}:", ", ".join(f"{name} {statistics.median(values):.5g}" for name, values in of.items()))
        best = min if row.endswith("ms") else max
        for name, peers in ((name, PEERS[name]) for name in systems if name in PEERS):
            ratios = sorted(of[name][nth] / best(of[peer][nth] for peer in peers) for nth in range(rounds))
            print(f"  {name} to the best of {' and '.join(peers)}: {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


def watch_memory(name: str, system: System, jobs: int) -> None:
    for done in range(BULK, jobs + 1, BULK):
        system.seconds(BULK, 0)
        pages = int(Path(f"/proc/{system.worker.process.pid}/statm").read_text().split()[1])
        if done % 100_000 == 0:
            print(f"{name}: {pages * os.sysconf('SC_PAGE_SIZE') / 2**20:.1f} MiB resident after {done} jobs", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath, help="a release build of plimsoll")
    parser.add_argument("--valkey", default="valkey-server", help="or redis-server")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--jobs", type=int, default=2_000, help="in each turn with 64 callers")
    parser.add_argument("--memory", nargs="+", choices=PEERS, help="send --jobs through these workers instead")
    parser.add_argument("--only", nargs="+", choices=PEERS, default=PEERS, help="these, with their peers")
    parser.add_argument("--processes", type=int, default=4, help="the children of the worker command, and of Celery's prefork")
    arguments = parser.parse_args()
    clear_environment()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Node looks for packages beside a program.
    shutil.copy(HERE / "jobs.mjs", ".")
    with servers(arguments.program, arguments.valkey) as environment, ExitStack() as stack:
        environment["PROCESSES"] = str(arguments.processes)
        names = arguments.memory or dict.fromkeys(name for ours in arguments.only for name in (ours, *PEERS[ours]))
        systems = {name: System(name, environment, stack) for name in names}
        if not arguments.memory:
            return compare(systems, arguments.rounds, arguments.jobs)
        for name, system in systems.items():
            watch_memory(name, system, arguments.jobs)


main()
