#!/usr/bin/env python3
"""How much of a disk is payload when publishes stay refused, for several numbers of queues. Needs root and loop devices.

show-sizing.py PROGRAM ext4 1 1 200              on 1 GiB of ext4: one queue, and 200
show-sizing.py PROGRAM xfs 4 1 200 --cluster     on three nodes with 4 GiB of XFS each
"""

import argparse
import asyncio
import itertools
import json
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
import payloads
import small_disk
import testkit

PAYLOAD = 4096
PUBLISHERS = 32
# Longer than a full replica holds publishes up, and than the engine needs to shrink its files.
REFUSED_SECONDS = {False: 15, True: 40}


async def fill(url: str, queues: int, batch: int, patience: float) -> int:
    """Publishes to each queue in turn. Returns the bytes of payload that were confirmed."""
    turn, stored, stored_at = itertools.cycle(range(queues)), 0, time.monotonic()

    async def publisher() -> None:
        nonlocal stored, stored_at
        connection = testkit.AsyncConnection(url)
        while time.monotonic() < stored_at + patience:
            body = payloads.batch(batch, PAYLOAD)
            response = await connection.send(f"POST /api/v1/queue/q{next(turn)}/messages", body, testkit.NDJSON)
            if count := sum(result["status"] == 201 for result in json.loads(response.body).get("results", [])):
                stored, stored_at = stored + count, time.monotonic()
            else:
                await asyncio.sleep(0.5)

    await asyncio.gather(*(publisher() for _ in range(PUBLISHERS)))
    return stored * PAYLOAD


def measure(options: argparse.Namespace, queues: int) -> int:
    with ExitStack() as stack:

        def prepare(data: Path) -> None:
            data.symlink_to(small_disk.mount(stack, options.gibibytes << 10, (f"mkfs.{options.kind}",)))

        if options.cluster:
            broker = testkit.start_cluster(options.program, stack, prepare=prepare)[0]
        else:
            broker = stack.enter_context(closing(testkit.Broker(options.program, prepare=prepare)))
        for nth in range(queues):
            broker.ask("PUT", f"queue/q{nth}", max_queue_depth=10_000_000)
        return asyncio.run(fill(broker.url, queues, options.batch, REFUSED_SECONDS[options.cluster]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("kind", choices=["ext4", "xfs"])
    parser.add_argument("gibibytes", type=int)
    parser.add_argument("queues", type=int, nargs="+")
    parser.add_argument("--cluster", action="store_true")
    parser.add_argument("--batch", type=int, default=10, help="messages in a request")
    options, first = parser.parse_args(), 0
    testkit.clear_environment()
    for queues in options.queues:
        payload = measure(options, queues)
        first, share = first or payload, payload / (options.gibibytes << 30)
        print(f"{queues} queues: {payload >> 20} MiB, {share:.0%} of the disk, {payload / first:.2f} of the first", flush=True)


if __name__ == "__main__":
    main()
