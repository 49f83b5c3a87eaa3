#!/usr/bin/env python3
"""Measures the broker's processor time for operations beside 10,000 idle queues, tokens and tenants, and beside 100.

    benches/features/show-growth.py target/release/plimsoll [PARTS OF NAMES OF OPERATIONS]

Each idle queue has a message and a throttle, and each idle token has its own tenant and has published once. The two brokers take turns.
What a broker uses while it is idle is measured by itself, and taken off. The last rows, named "keys", compare a throttle with 100 and
100,000 full buckets, at each of which a message waits. TMPDIR picks the disk.

The tables named "single" and "cluster" have one change beside 900 and 9,000 stored items of every kind: its processor time on all nodes,
and the bytes that they pass to write calls, responses included.
"""

import itertools
import json
import os
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import Broker, start_cluster

# A broker has at most 10,000 tokens, and some are needed for the work.
SIZES, ROUNDS, CALLS = (100, 9_990), 5, 40
THROTTLES = [{"name": "api", "limits": [{"count": 1_000_000, "per_ms": 1_000}]}]


class Filled(Broker):
    def fill(self, size: int) -> None:
        self.token = self.create_token(rights=["admin"])["token"]
        self.ask("PATCH", "rates", tiers={"all": {"per_second": 1_000_000}}, default_tier="all")

        def one(nth: int) -> None:
            self.ask("PUT", f"queue/idle{nth}", throttles=THROTTLES)
            with closing(self.connect()) as connection:
                connection.token = self.create_token(rights=["publish"], tenant=f"idle{nth}")["token"]
                connection.send(f"POST /api/v1/queue/idle{nth}/messages", b"x").expect_success()

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(one, range(size)))
        self.ask("PUT", "queue/plain")
        self.ask("PUT", "queue/throttled", throttles=THROTTLES)
        self.names = (f"new{nth}" for nth in itertools.count())

    def fill_buckets(self, keys: int) -> None:
        throttle = {"name": "keyed", "key": [{"header": "k"}], "limits": [{"count": 1, "per_ms": 3_600_000}]}
        self.ask("PUT", "queue/keyed", throttles=[throttle], max_queue_depth=0)
        lines = [json.dumps({"payload": "x", "headers": {"k": str(nth % keys)}}) for nth in range(2 * keys)]
        for start in range(0, len(lines), 1_000):
            body = "\n".join(lines[start : start + 1_000]).encode()
            self.send("POST /api/v1/queue/keyed/messages", body, "Content-Type: application/x-ndjson\r\n").expect_success()
        while messages := self.ask("POST", "queue/keyed/receive", max=32, wait_ms=2_000)["messages"]:
            self.ask("POST", "queue/keyed/ack", receipts=[message["receipt"] for message in messages])
        assert self.ask("GET", "throttle/keyed")["waiting"] == keys

    def call(self, line: str, body: object = b"") -> Any:
        return self.connection.send(line.replace(" ", " /api/v1/", 1), body).json()

    def deliver(self, queue: str) -> None:
        self.call(f"POST queue/{queue}/messages", b"x")
        [message] = self.call(f"POST queue/{queue}/receive", {"wait_ms": 5_000})["messages"]
        self.call(f"POST queue/{queue}/ack", {"receipts": [message["receipt"]]})

    def with_queue(self, *lines: tuple[str, object]) -> None:
        name = next(self.names)
        for line, body in [("PUT {}", b""), *lines, ("DELETE {}", b"")]:
            self.call(line.format(f"queue/{name}"), body)

    def cost(self, work: Callable[[], object]) -> tuple[float, float]:
        """Processor time and elapsed time."""
        self.connection = self.connect(None)
        with closing(self.connection):
            before, begun = self.program.processor_seconds(), time.monotonic()
            work()
            return self.program.processor_seconds() - before, time.monotonic() - begun


OPERATIONS: dict[str, Callable[[Filled], object]] = {
    "publish, receive and ack": lambda of: of.deliver("plain"),
    "the same with a throttle": lambda of: of.deliver("throttled"),
    "declare and delete a queue": lambda of: of.with_queue(),
    "the same with a first publish": lambda of: of.with_queue(("POST {}/messages", b"x")),
    "the same with a session's throttle": lambda of: of.with_queue(("POST {}/throttles", {"session": "s", "throttles": THROTTLES})),
    "change a queue": lambda of: [of.call("PATCH queue/throttled", {"lease_ms": lease}) for lease in (20_000, 30_000)],
    "show and explain a queue": lambda of: [of.call(f"GET queue/throttled{path}") for path in ("", "/explain")],
    "list ten queues": lambda of: of.call("GET queue?limit=10"),
    "hold a bucket": lambda of: of.call("POST throttle/api/hold", {"for_ms": 0}),
    "create and revoke a token": lambda of: of.call(f"DELETE tokens/{of.call('POST tokens', {'rights': ['watch']})['id']}"),
}
KEYED: dict[str, Callable[[Filled], object]] = {
    "keys: a throttle's stats": lambda of: of.call("GET throttle/keyed"),
    "keys: one bucket": lambda of: of.call("GET throttle/keyed/bucket?key=7"),
}


def compare(fill: Callable[[Filled, int], None], sizes: tuple[int, int], operations: dict[str, Callable[[Filled], object]]) -> None:
    names = [name for name in operations if any(part in name for part in sys.argv[2:] or [""])]
    if not names:
        return
    with closing(Filled()) as small, closing(Filled()) as large:
        brokers = (small, large)
        for broker, size in zip(brokers, sizes, strict=True):
            fill(broker, size)
        time.sleep(5)
        idle = [used / elapsed for used, elapsed in (broker.cost(lambda: time.sleep(10)) for broker in brokers)]
        print(f"\n| µs of processor time | with {sizes[0]:,} | with {sizes[1]:,} | ratio |\n|---|---|---|---|")
        print(f"| an idle second | {idle[0] * 1e6:,.0f} | {idle[1] * 1e6:,.0f} | {idle[1] / idle[0]:.2f} |", flush=True)
        for name in names:
            costs: tuple[list[float], list[float]] = ([], [])
            for _, (broker, share, into) in itertools.product(range(ROUNDS), zip(brokers, idle, costs, strict=True)):
                used, elapsed = broker.cost(lambda: [operations[name](broker) for _ in range(CALLS)])  # noqa: B023
                into.append((used - share * elapsed) / CALLS * 1e6)
            few, many = map(statistics.median, costs)
            print(f"| {name} | {few:,.0f} | {many:,.0f} | {many / few:.2f} |", flush=True)


Call = Callable[[str, object], Any]
SCHEDULE = {"cron": "0 0 29 2 *", "message": {"payload": "x"}}
WEBHOOK = {"sender": "github", "secret": "secret"}


def binding(name: str) -> object:
    return {"source": "amq.topic", "destination": {"queue": "s0"}, "key": name}


CHANGES: dict[str, Callable[[Call, str], object]] = {
    "keep a tenant's tier": lambda call, name: call("PATCH rates?keep=true", {"tenants": {name: "all"}}),
    "the same, brief": lambda call, name: call("PATCH rates?keep=true&brief=true", {"tenants": {name: "all"}}),
    "the same, not kept": lambda call, name: call("PATCH rates?brief=true", {"tenants": {name: "all"}}),
    "an exchange": lambda call, name: call("POST amqp/routing/add", {"exchanges": {name: {"durable": True}}}),
    "a binding": lambda call, name: call("POST amqp/routing/add", {"bindings": [binding(name)]}),
    "a schedule": lambda call, name: call(f"PUT queue/s0/schedules/{name}", SCHEDULE),
    "a token": lambda call, name: call("POST tokens", {"rights": ["publish"], "tenant": name}),
    "a queue": lambda call, name: call(f"PUT queue/{name}", b""),
    "a queue, and its deletion": lambda call, name: [call(f"{verb} queue/{name}", b"") for verb in ("PUT", "DELETE")],
    "a queue with a webhook": lambda call, name: call(f"PUT queue/{name}", {"webhook": WEBHOOK}),
    "a queue with the common throttle": lambda call, name: call(f"PUT queue/{name}", {"throttles": THROTTLES}),
    "a queue with its own throttle": lambda call, name: call(f"PUT queue/{name}", {"throttles": [{**THROTTLES[0], "name": name}]}),
}


def store(node: Broker, numbers: range) -> None:
    names = [f"s{nth}" for nth in numbers]
    node.ask("PATCH", "rates?keep=true", tiers={"all": {"per_second": 1_000_000}}, tenants=dict.fromkeys(names, "all"))
    node.ask("PATCH", "rates", tenants=dict.fromkeys(names, "all"))
    for name in names:
        # Ten queues have each further throttle, as there can be only 1,000.
        node.ask("PUT", f"queue/{name}", webhook=WEBHOOK, throttles=[*THROTTLES, {**THROTTLES[0], "name": name[:-1]}])
        node.ask("PUT", f"queue/{name}/schedules/s", **SCHEDULE)
        node.ask("POST", "amqp/routing/add", exchanges={name: {"durable": True}}, bindings=[binding(name)])
        node.create_token(rights=["publish"], tenant=name)


def cost_of_change(nodes: list[Broker], change: Callable[[Call, str], object]) -> list[float]:
    """The medians of microseconds and of bytes, so without compactions."""

    def used() -> tuple[float, int]:
        written = (int(Path(f"/proc/{node.program.process.pid}/io").read_text().split()[3]) for node in nodes)
        return sum(node.program.processor_seconds() for node in nodes) * 1e6, sum(written)

    with closing(nodes[0].connect()) as connection:
        marks = [used()]
        for _ in range(CALLS):
            change(lambda line, body: connection.send(line.replace(" ", " /api/v1/", 1), body).expect_success(), os.urandom(8).hex())
            marks.append(used())
    return [statistics.median(after - before for before, after in itertools.pairwise(column)) for column in zip(*marks, strict=True)]


def compare_changes(title: str) -> None:
    if sys.argv[2:] and title not in sys.argv[2:]:
        return
    with ExitStack() as stack:
        nodes = start_cluster(sys.argv[1], stack) if title == "cluster" else [stack.enter_context(closing(Broker()))]
        nodes[0].token = nodes[0].create_token(rights=["admin"])["token"]
        costs = []
        for numbers in (range(900), range(900, 9_000)):
            store(nodes[0], numbers)
            costs.append([cost_of_change(nodes, change) for change in CHANGES.values()])
    print(f"\n| {title} | µs beside 900 | beside 9,000 | bytes beside 900 | beside 9,000 |\n|---|---|---|---|---|")
    for name, few, many in zip(CHANGES, *costs, strict=True):
        print(f"| {name} | {few[0]:,.0f} | {many[0]:,.0f} | {few[1]:,.0f} | {many[1]:,.0f} |", flush=True)


if __name__ == "__main__":
    os.environ["PLIMSOLL"] = sys.argv[1]
    compare(Filled.fill, SIZES, OPERATIONS)
    compare(Filled.fill_buckets, (100, 100_000), KEYED)
    compare_changes("single")
    compare_changes("cluster")
