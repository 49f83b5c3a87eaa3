#!/usr/bin/env python3
"""Measures what unique keys cost: memory for each, an idle broker, and the time from a start to the first delivery.

    benches/features/show-unique.py target/release/plimsoll [COUNT]

It fills a plain queue, and in another broker a queue with a unique key, with a million messages. TMPDIR picks the disk.
"""

import json
import os
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from payloads import noise
from testkit import NDJSON, Broker

QUEUE = "queue/jobs"
IDLE_SECONDS = 10


def anonymous_bytes(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon:")) << 10


def measure(name: str, settings: dict[str, object], count: int) -> int:
    """Prints the figures of one queue, and gives its broker's memory."""
    with closing(Broker()) as broker:
        broker.ask("PUT", QUEUE, max_queue_depth=count, **settings)
        for first in range(0, count, 1_000):
            lines = (json.dumps({"payload": noise(100), "headers": {"order": str(n)}}) for n in range(first, min(first + 1_000, count)))
            broker.send(f"POST /api/v1/{QUEUE}/messages", "\n".join(lines).encode(), NDJSON)
        assert broker.ask("GET", QUEUE)["depth"] == count
        time.sleep(IDLE_SECONDS)
        before = broker.program.processor_seconds()
        time.sleep(IDLE_SECONDS)
        idle, memory = (broker.program.processor_seconds() - before) / IDLE_SECONDS, anonymous_bytes(broker.program.process.pid)
        broker.program.close()
        began = time.monotonic()
        broker.start()
        assert broker.ask("POST", f"{QUEUE}/receive", wait_ms=60_000)["messages"]
        print(f"{name}: {memory >> 20} MiB, idle at {idle:.2%} of a core, first delivery {time.monotonic() - began:.1f} s after a start")
        return memory


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    os.environ["PLIMSOLL"] = sys.argv[1]
    count = int(sys.argv[2]) if len(sys.argv) > 2 else 1_000_000
    plain, unique = measure("plain", {}, count), measure("unique", {"unique_key": [{"header": "order"}]}, count)
    print(f"{(unique - plain) / count:.0f} bytes for each of {count:,} keys")


if __name__ == "__main__":
    main()
