#!/usr/bin/env python3
"""Measures what schedules cost: memory for each, an idle broker, a start, and the time to publish when all are due at once.

    benches/features/show-schedules.py target/release/plimsoll [COUNT]

It sets 10,000 cron schedules with a time zone and a payload of 100 bytes. It fails if they make an idle broker wake up more often.
"""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from payloads import noise
from testkit import Broker, until

QUEUES = 10
IDLE_SECONDS = 10


def field(status: Path, name: str) -> int:
    return next(int(line.split()[1]) for line in status.read_text().splitlines() if line.startswith(f"{name}:"))


def idle(name: str, broker: Broker) -> tuple[int, float]:
    """Prints the figures of a broker that is left alone. Gives its memory, and its wake-ups a second."""
    process = Path(f"/proc/{broker.program.process.pid}")

    def switches() -> dict[Path, int]:
        return {status: field(status, "voluntary_ctxt_switches") for status in process.glob("task/*/status")}

    # Threads for blocking calls end after ten seconds.
    time.sleep(IDLE_SECONDS + 5)
    before, seconds = switches(), broker.program.processor_seconds()
    time.sleep(IDLE_SECONDS)
    wakeups = sum(count - before.get(thread, 0) for thread, count in switches().items()) / IDLE_SECONDS
    share, memory = (broker.program.processor_seconds() - seconds) / IDLE_SECONDS, field(process / "status", "RssAnon") << 10
    print(f"{name}: {memory / 2**20:.1f} MiB, idle at {share:.2%} of a core and {wakeups:.1f} wake-ups a second")
    return memory, wakeups


def set_all(broker: Broker, count: int, cron: str) -> None:
    def put(n: int) -> None:
        path = f"queue/jobs-{n % QUEUES}/schedules/customer-{n}"
        assert broker.ask("PUT", path, cron=cron, time_zone="Europe/London", message={"payload": noise(100)})["next_ms"]

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(put, range(count)))


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    os.environ["PLIMSOLL"] = sys.argv[1]
    count = int(sys.argv[2]) if len(sys.argv) > 2 else 10_000
    with closing(Broker()) as broker:
        for n in range(QUEUES):
            broker.ask("PUT", f"queue/jobs-{n}", max_queue_depth=0)
        memory, wakeups = idle("no schedules", broker)
        set_all(broker, count, f"30 2 1 {(time.gmtime().tm_mon + 5) % 12 + 1} *")
        more_memory, more_wakeups = idle(f"{count:,} schedules", broker)
        print(f"{(more_memory - memory) / count:.0f} bytes for each")
        broker.program.close()
        began = time.monotonic()
        broker.start()
        assert broker.ask("GET", "schedules?limit=1")["schedules"]
        print(f"listed {time.monotonic() - began:.2f} s after a start")
        began = time.monotonic()
        set_all(broker, count, "0 0 29 2 *")
        due = int(time.time() + 2 * (time.monotonic() - began) + 3)
        set_all(broker, count, f"{due % 60} {due // 60 % 60} * * * *")
        assert time.time() < due, "setting them took too long"
        time.sleep(due - time.time())
        until(lambda: sum(queue["messages"]["ready"] for queue in broker.ask("GET", "queue")["queues"]) == count)
        print(f"all were published {time.time() - due:.2f} s after one due time")
        if more_wakeups > 1.5 * wakeups + 2:
            sys.exit("the idle broker wakes up more often with schedules")


if __name__ == "__main__":
    main()
