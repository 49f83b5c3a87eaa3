#!/usr/bin/env python3
"""Compares the speed of two builds of a broker, closely enough to show a difference of 1%.

    scripts/compare-builds.py OLD NEW [--starts 24] [--rounds 60]

Both brokers run at once, and take turns of 20 requests: a disk changes its speed from one second to the next. One client publishes
messages of 1 KiB, and then receives and acknowledges them: one at a time, and 32 at a time. A process keeps its luck with memory and
files, so both are started many times. Each start gives the median of its rounds. The figures are means of those, with their standard
errors. Above 1 the new build is better. Give one build twice to see the noise. TMPDIR picks the disk.
"""

import argparse
import collections
import contextlib
import json
import re
import socket
import statistics
import subprocess
import tempfile
import time

REQUESTS_A_TURN = 20
SIZES = [1, 32]


class Broker:
    def __init__(self, program, stack):
        data = stack.enter_context(tempfile.TemporaryDirectory())
        serve = [program, "serve", "--json", "--log-level", "off", "--data", data, "--listen", "127.0.0.1:0"]
        self.process = stack.enter_context(subprocess.Popen(serve, stdout=subprocess.PIPE))
        stack.callback(self.process.kill)
        port = int(json.loads(self.process.stdout.readline())["url"].rpartition(":")[2])
        self.socket = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        self.reader = self.socket.makefile("rb")
        self.ask(b"PUT", b"", b"{}")

    def ask(self, method, path, body, media=b"json"):
        """It does little, because the client's time hides a difference between the brokers."""
        head = b"%s /api/v1/queue/q%s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/%s\r\nContent-Length: %d\r\n\r\n"
        self.socket.sendall(head % (method, path, media, len(body)) + body)
        status, length = self.reader.readline(), 0
        while (line := self.reader.readline()) != b"\r\n":
            if line.startswith(b"content-length"):
                length = int(line[15:])
        body = self.reader.read(length)
        assert status[9:10] == b"2", (status, body)
        return body

    def publish(self, size):
        body = b'{"payload":"%s"}\n' % (b"x" * 1024) * size
        for _ in range(REQUESTS_A_TURN):
            self.ask(b"POST", b"/messages", body, b"x-ndjson")

    def receive_and_ack(self, size):
        for _ in range(REQUESTS_A_TURN):
            receipts = re.findall(rb'"receipt":("[^"]*")', self.ask(b"POST", b"/receive", b'{"max":%d}' % size))
            assert len(receipts) == size
            self.ask(b"POST", b"/ack", b'{"receipts":[%s]}' % b",".join(receipts))

    def times(self):
        """The time, and the processor time of all its threads: clock_getcpuclockid(3)."""
        return time.perf_counter(), time.clock_gettime((~self.process.pid << 3) | 2)

    def cost(self, work, size):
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
