#!/usr/bin/env python3
"""Compares the speed of two builds of a broker, closely enough to show a difference of 1%.

    benches/features/compare-builds.py OLD NEW [--starts 24] [--rounds 60]

Both brokers run at once, and take turns of 20 requests: a disk changes its speed from one second to the next. One client publishes
messages of 1 KiB, and then receives and acknowledges them: one at a time, and 32 at a time. A process keeps its luck with memory and
files, so both are started many times. Each start gives the median of its rounds. The figures are means of those, with their standard
errors. Above 1 the new build is better. Give one build twice to see the noise. TMPDIR picks the disk.
"""

import argparse
import collections
import contextlib
import re
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
import payloads
import testkit

REQUESTS_A_TURN = 20
SIZES = [1, 32]


class Broker:
    def __init__(self, program, stack):
        broker = stack.enter_context(contextlib.closing(testkit.Broker(program, flags=["--log-level", "off"])))
        # A timeout would cost a system call for each request.
        self.program, self.connection = broker.program, stack.enter_context(contextlib.closing(broker.connect(timeout=None)))
        broker.ask("PUT", "queue/q")

    def post(self, path, body, media="json"):
        return self.connection.send(f"POST /api/v1/queue/q{path}", body, f"Content-Type: application/{media}\r\n").expect_success().body

    def publish(self, size):
        for body in self.bodies:
            self.post("/messages", body, "x-ndjson")

    def receive_and_ack(self, size):
        for _ in range(REQUESTS_A_TURN):
            receipts = re.findall(rb'"receipt":("[^"]*")', self.post("/receive", b'{"max":%d}' % size))
            assert len(receipts) == size
            self.post("/ack", b'{"receipts":[%s]}' % b",".join(receipts))

    def times(self):
        return time.perf_counter(), self.program.processor_seconds()

    def cost(self, work, size):
        self.bodies = [payloads.batch(size, 1024) for _ in range(REQUESTS_A_TURN)] if work is Broker.publish else []
        before = self.times()
        work(self, size)
        return [end - begin for begin, end in zip(before, self.times())]


def one_start(programs, rounds, order):
    """The median ratios of time and processor time, by the name of the row."""
    with contextlib.ExitStack() as stack:
        old, new = [Broker(program, stack) for program in programs[::order]][::order]
        ratios = collections.defaultdict(list)
        for size in SIZES:
            for round in range(rounds):
                for work in (Broker.publish, Broker.receive_and_ack):
                    cost = {broker: broker.cost(work, size) for broker in [old, new][:: 1 if round % 2 else -1]}
                    ratios[f"{work.__name__.replace('_', ' ')} {size}"].append([a / b for a, b in zip(cost[old], cost[new])])
        return {row: [statistics.median(column) for column in zip(*found)] for row, found in ratios.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs=2, metavar="PROGRAM")
    parser.add_argument("--starts", type=int, default=24, help="at least 2")
    parser.add_argument("--rounds", type=int, default=60, help="at least 1")
    options = parser.parse_args()
    if options.starts < 2 or options.rounds < 1:
        parser.error("it needs at least 2 starts and 1 round")
    starts = [one_start(options.programs, options.rounds, 1 if start % 2 else -1) for start in range(options.starts)]
    print(f"{'':20}{'speed':>16}{'processor time':>18}")
    for row in starts[0]:
        columns = zip(*(start[row] for start in starts))
        speed, processor = (f"{statistics.mean(of):.3f} ± {statistics.stdev(of) / len(of) ** 0.5:.3f}" for of in columns)
        print(f"{row:20}{speed:>16}{processor:>18}")


main()
