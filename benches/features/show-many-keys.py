#!/usr/bin/env python3
"""Measures how long unthrottled queues wait while the lender of a shared throttle with many waiting keys is killed.

    benches/features/show-many-keys.py target/release/plimsoll [KEYS] [--full]

Three queues share the throttle, and have a message for each of 2,000,000 keys. With --full, each key has first used up its limit, so the
next lender has as many counts to gather. Each queue has an unthrottled one in its shard. Those that the killed node did not lead are
timed: a publish, a receive and an ack together. It exits with 1 if that takes a second, or if the throttle fails. TMPDIR picks the disk.
"""

import argparse
import json
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import NDJSON, Broker, clear_environment, start_cluster, until

QUEUES, BATCH, SECONDS = "abc", 128, 30
THROTTLE = {"name": "api", "key": [{"header": "user"}], "limits": [{"count": 1, "per_ms": 86_400_000}]}
# The key of each throttled delivery.
DELIVERED: list[str] = []


def leaders(node: Broker) -> list[int]:
    return [shard["owner"] for shard in node.ask("GET", "cluster")["shards"]]


def shard_of(node: Broker, queue: str) -> int:
    return int(re.findall(rb"plimsoll-shard: (\d+)", node.send(f"GET /api/v1/queue/{queue}").head)[0])


def publish(node: Broker, queue: str, keys: range) -> None:
    for at in range(0, len(keys), 1_000):
        lines = (json.dumps({"payload": f"{queue}{key}", "headers": {"user": f"{queue}{key}"}}) for key in keys[at : at + 1_000])
        results = node.send(f"POST /api/v1/queue/{queue}/messages", "\n".join(lines).encode(), NDJSON).json()["results"]
        assert all(result["status"] == 201 for result in results), results[0]


def work(node: Broker, queue: str) -> int:
    """Receives once and acknowledges. Gives the number of messages."""
    got = node.send(f"POST /api/v1/queue/{queue}/receive", {"max": BATCH, "wait_ms": 1_000})
    messages = got.json()["messages"] if got.status == 200 else []
    if messages:
        DELIVERED.extend(message["payload"] for message in messages if message["payload"] != "job")
        node.send(f"POST /api/v1/queue/{queue}/ack", {"receipts": [message["receipt"] for message in messages]})
    return len(messages)


def fill(node: Broker, queue: str, keys: int, is_full: bool) -> None:
    publish(node, queue, range(keys))
    if is_full:
        while work(node, queue) or work(node, queue) or work(node, queue):
            pass
        publish(node, queue, range(keys))
        # The last message comes when all the others are found to wait.
        publish(node, queue, range(-1, 0))
        until(lambda: work(node, queue), 600)


def throttled(node: Broker, queue: str, end: float) -> None:
    while time.monotonic() < end:
        work(node, queue)
        time.sleep(0.1)


def longest_job(node: Broker, queue: str, end: float) -> tuple[float, float]:
    """Its duration and its beginning."""
    longest, began = (0.0, 0.0), time.monotonic()
    while time.monotonic() < end:
        is_done = node.send(f"POST /api/v1/queue/{queue}/messages", b"job").status == 201 and work(node, queue)
        longest = max(longest, (time.monotonic() - began, began))
        time.sleep(0.02)
        began = time.monotonic() if is_done else began
    return longest


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("program")
    parser.add_argument("keys", nargs="?", type=int, default=2_000_000)
    parser.add_argument("--full", action="store_true")
    options = parser.parse_args()
    clear_environment()
    with ThreadPoolExecutor(2 * len(QUEUES)) as pool, ExitStack() as stack:
        nodes = start_cluster(options.program, stack, "--set", f"broker.receive_max={BATCH}")
        for queue in QUEUES:
            nodes[0].ask("PUT", f"queue/{queue}:calls", max_queue_depth=0, throttles=[THROTTLE])
            nodes[0].ask("PUT", f"queue/{queue}:plain")
        # Leaders spread after a minute, and those moves are not what is measured.
        until(lambda: sorted(map(leaders(nodes[0]).count, (1, 2, 3))) == [2, 3, 3], 180)
        leader = {queue: nodes[leaders(nodes[0])[shard_of(nodes[0], f"{queue}:calls")] - 1] for queue in QUEUES}
        list(pool.map(lambda queue: fill(leader[queue], f"{queue}:calls", options.keys // len(QUEUES), options.full), QUEUES))
        leader = {queue: nodes[leaders(nodes[0])[shard_of(nodes[0], f"{queue}:calls")] - 1] for queue in QUEUES}
        lender, end = nodes.pop(leaders(nodes[0])[0] - 1), time.monotonic() + SECONDS
        jobs = [pool.submit(longest_job, node, f"{queue}:plain", end) for queue, node in leader.items() if node is not lender]
        assert jobs, "the lender leads all queues"
        workers = [pool.submit(throttled, nodes[0], f"{queue}:calls", end) for queue in QUEUES]
        time.sleep(3)
        lender.program.close()
        killed, before = time.monotonic(), len(DELIVERED)
        until(lambda: nodes[0].send("GET /api/v1/throttle/api/bucket").status == 200, 120)
        print(f"the next lender had all counts {time.monotonic() - killed:.1f} s after the kill")
        longest, began = max(job.result() for job in jobs)
        for worker in workers:
            worker.result()
        print(f"the longest unthrottled job took {longest:.3f} s, from {began - killed:+.1f} s")
        print(f"{options.keys:,} keys; {before:,} throttled deliveries before the kill, and {len(DELIVERED) - before:,} after it")
        assert len(set(DELIVERED)) == len(DELIVERED), "a limit was exceeded"
        publish(nodes[0], "a:calls", range(-2, -1))
        until(lambda: work(nodes[0], "a:calls"), 600)
        print(f"the throttle delivered again within {time.monotonic() - killed:.0f} s")
    sys.exit(longest >= 1)


if __name__ == "__main__":
    main()
