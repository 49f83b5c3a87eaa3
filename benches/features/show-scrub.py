#!/usr/bin/env python3
"""Measures what the scrub costs publishes: their latency while it reads a backlog, over their latency while it rests.

    benches/volume/volume.sh ext4 benches/features/show-scrub.py PROGRAM

Two brokers with default settings have the same backlog in TMPDIR, and none of it is in the cache. One has finished its pass, and the other
has just begun. They take turns, and each is paused during the other's turn. Publishes of 1 KiB are due at random times, the same for
both brokers, and do not wait for earlier ones. The run fails unless one scrub reads from the device and the other rests.
"""

import argparse
import asyncio
import os
import random
import re
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from payloads import batch
from testkit import NDJSON, AsyncConnection, Broker, clear_environment, noise, summary, turns, until

BACKLOG_MIB = 128
WARM_UP_SECONDS = 1
# Under load the scrub reads 256 KiB a second.
LEAST_RATE = 128 << 10
# The scrub rests for 600 s, and a backlog lasts for 500 s.
MOST_SECONDS = 450


class Turn(NamedTuple):
    latencies: list[float]
    scrubbed: float
    from_device: float


def percentile(latencies: list[float], share: float) -> float:
    return sorted(latencies)[int(len(latencies) * share)] * 1000


def metric(broker: Broker, name: str) -> float:
    page = broker.send("GET /metrics").expect_success().body.decode()
    (value,) = re.findall(rf"^plimsoll_{name}(?:{{.*}})? (\S+)", page, re.MULTILINE)
    return float(value)


def bytes_read(broker: Broker) -> tuple[float, int]:
    """By the scrub, and by the whole process from the device."""
    counts = Path(f"/proc/{broker.program.process.pid}/io").read_text()
    return metric(broker, "scrub_bytes_total"), int(counts.split("read_bytes:")[1].split()[0])


def forget_cache(broker: Broker) -> None:
    os.sync()
    for path in broker.directory.rglob("*.seg"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def restart_with_backlog(program: str, stack: ExitStack) -> Broker:
    broker = stack.enter_context(closing(Broker(program)))
    for queue in ("backlog", "live"):
        broker.ask("PUT", f"queue/{queue}", max_queue_depth=0, max_bytes=0)
    for _ in range(BACKLOG_MIB):
        broker.send("POST /api/v1/queue/backlog/messages", batch(512, 2048), NDJSON).expect_success()
    broker.program.process.terminate()
    assert broker.program.exit_code() == 0
    broker.program.close()
    forget_cache(broker)
    broker.start()
    return broker


async def publish(free: list[AsyncConnection], url: str, rate: float, seconds: float, seed: int) -> list[float]:
    async def one() -> float:
        connection = free.pop() if free else AsyncConnection(url)
        payload, begun = noise(1024), time.monotonic()
        (await connection.send("POST /api/v1/queue/live/messages", payload)).expect_success()
        free.append(connection)
        return time.monotonic() - begun

    times, due, tasks = random.Random(seed), time.monotonic(), []
    for _ in range(int(rate * seconds)):
        due += times.expovariate(rate)
        await asyncio.sleep(due - time.monotonic())
        tasks.append(asyncio.create_task(one()))
    return [await task for task in tasks]


async def measure(resting: Broker, reading: Broker, options: argparse.Namespace) -> list[tuple[Turn, Turn]]:
    count = 0

    async def turn(reads: bool) -> Turn:
        nonlocal count
        broker, seed, count = reading if reads else resting, count // 2, count + 1
        free: list[AsyncConnection] = []
        broker.program.resume()
        await publish(free, broker.url, options.rate, WARM_UP_SECONDS, seed)
        before, begun = bytes_read(broker), time.monotonic()
        latencies = await publish(free, broker.url, options.rate, options.seconds, seed)
        scrubbed, from_device = ((end - start) / (time.monotonic() - begun) for start, end in zip(before, bytes_read(broker), strict=True))
        for connection in free:
            (await connection.open())[1].close()
        broker.program.pause()
        print(
            f"{'reading' if reads else 'resting'}: p50 {percentile(latencies, 0.5):.2f} ms, p99 {percentile(latencies, 0.99):.2f} ms;"
            f" KiB a second: {scrubbed / 1024:.0f} scrubbed, {from_device / 1024:.0f} from the device",
            flush=True,
        )
        assert scrubbed >= LEAST_RATE if reads else scrubbed == 0, "the scrub is not in the state that this turn measures"
        return Turn(latencies, scrubbed, from_device)

    return await turns(options.rounds, turn)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--rate", type=int, default=1000, help="publishes a second (default: 1000)")
    parser.add_argument("--rounds", type=int, default=21, help="(default: 21)")
    parser.add_argument("--seconds", type=float, default=4, help="the length of a turn (default: 4)")
    options = parser.parse_args()
    if options.rounds < 2 or options.seconds < 1 or options.rate * options.seconds < 100:
        parser.error("it needs 2 rounds, and 1 s and 100 publishes in a turn")
    if 2 * options.rounds * (options.seconds + WARM_UP_SECONDS) > MOST_SECONDS:
        parser.error(f"all turns together may take {MOST_SECONDS} s, or the scrub's rest would end")
    clear_environment()
    with ExitStack() as stack:
        resting = restart_with_backlog(options.program, stack)
        until(lambda: metric(resting, "scrub_bytes_total") > 0 and metric(resting, "scrub_bytes_left") == 0, 300)
        resting.program.pause()
        reading = restart_with_backlog(options.program, stack)
        until(lambda: metric(reading, "scrub_bytes_total") > 0)
        reading.program.pause()
        pairs = asyncio.run(measure(resting, reading, options))
    scrubbed, from_device = (sum(rates) / len(pairs) for rates in zip(*((on.scrubbed, on.from_device) for _, on in pairs), strict=True))
    print(f"the scrub read {scrubbed / 1024:.0f} KiB a second, and its broker {from_device / 1024:.0f} from the device")
    assert from_device >= LEAST_RATE, "the scrub has not read from a device; is TMPDIR in memory?"
    for name, share in (("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)):
        ratios = summary(percentile(on.latencies, share) / percentile(off.latencies, share) for off, on in pairs)
        off, on = (percentile([each for turn in side for each in turn.latencies], share) for side in zip(*pairs, strict=True))
        print(f"{name}: {ratios} times as long in a round; over all rounds {off:.2f} ms resting, and {on:.2f} ms reading")


if __name__ == "__main__":
    main()
