#!/usr/bin/env python3
"""Measures how well rates shield tenants from each other, and what rates cost.

    benches/features/measure-rates.py target/release/plimsoll [--only noisy|cost] [--rounds N] [--seconds N] [--tenants 50] [--connections 64]

noisy (21 rounds, turns of 2 s): quiet tenants publish 1 KiB to one queue, each 8 times a second, in a tier of 10 a second. In every
other turn one more tenant of that tier sends 1,000 requests a second, from another process at the lowest priority. It has spent its
burst before the turn counts. The exit code is 1 if a quiet tenant was refused.

cost (1,001 rounds, turns of 100 publishes): one publisher with a rate and quotas that never refuse, against no rates.

A round has a turn of each kind. Ratios are medians of the rounds, with quartiles. Each part has its own broker in a temporary
directory, so TMPDIR picks the disk. This program runs on the same processors as the broker.
"""

import argparse
import asyncio
import collections
import multiprocessing
import os
import statistics
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import AsyncConnection, Broker, summary, turns

QUEUE = "/api/v1/queue/shared"
PUBLISH = f"POST {QUEUE}/messages"
SIZE = 1024
SMALL_TIER = {"per_second": 10, "burst": 100}
LARGE_TIER = {"per_second": 10**9, "messages_per_day": 10**12, "bytes_per_day": 2**50}
QUIET_RATE = 8
NOISY_RATE = 100 * SMALL_TIER["per_second"]
# The start of a turn does not count. In it the noisy tenant spends what its bucket has gained since its last turn.
LEAD_SECONDS = 0.3
# A disk changes its speed from one second to the next. Only much shorter turns show a difference of 2%.
PUBLISHES_A_TURN = 100


async def connect(url, token):
    connection = AsyncConnection(url, token)
    await connection.open()
    return connection


def token_of(broker, tenant):
    return broker.create_token(rights=["publish"], tenant=tenant)["token"]


def percentile(values, nth):
    return statistics.quantiles(values, n=100, method="inclusive")[nth - 1]


async def flood(pipe, url, token, connections):
    """The noisy tenant. For each turn that the pipe names, it answers with the counts of its requests by status."""
    idle = asyncio.Queue()
    for _ in range(connections):
        idle.put_nowait(await connect(url, token))

    async def publish(connection, start):
        is_counted = time.monotonic() >= start
        status, _, _ = await connection.send(PUBLISH, os.urandom(SIZE))
        await connection.open()
        idle.put_nowait(connection)
        return status if is_counted else None

    pipe.send("ready")
    while True:
        due, start, end = pipe.recv()
        requests = []
        # Requests are due by the clock, whatever became of earlier ones. Late ones are made up for until the turn ends.
        while time.monotonic() < end:
            await asyncio.sleep(due - time.monotonic())
            requests.append(asyncio.create_task(publish(await asyncio.wait_for(idle.get(), 60), start)))
            due += 1 / NOISY_RATE
        pipe.send(collections.Counter(filter(None, await asyncio.gather(*requests))))


def run_flood(*arguments):
    # With nice(2) it would keep a processor for its time slice, while the broker waits: see sched(7).
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    asyncio.run(flood(*arguments))


async def noisy(options, broker):
    rounds, seconds = options.rounds or 21, options.seconds or 2
    broker.ask("PATCH", "rates", tiers={"t": SMALL_TIER}, default_tier="t", demote_after="0s")
    quiet = [await connect(broker.url, token_of(broker, f"quiet{nth}")) for nth in range(options.tenants)]
    processes = multiprocessing.get_context("spawn")
    pipe, its_pipe = processes.Pipe()
    sender = processes.Process(target=run_flood, args=(its_pipe, broker.url, token_of(broker, "noisy"), options.connections))
    refused, sent = collections.Counter(), collections.Counter()

    async def publish(connection, due, start, end):
        times = []
        while due < end:
            await asyncio.sleep(due - time.monotonic())
            before = time.monotonic()
            status, _, _ = await connection.send(PUBLISH, os.urandom(SIZE))
            if status >= 300:
                refused[status] += 1
            elif due >= start:
                times.append((time.monotonic() - before) * 1e3)
            due += 1 / QUIET_RATE
        return times

    async def turn(is_noisy):
        now = time.monotonic()
        start, end = now + LEAD_SECONDS, now + LEAD_SECONDS + seconds
        if is_noisy:
            pipe.send((now, start, end))
        each = [publish(connection, now + nth / len(quiet) / QUIET_RATE, start, end) for nth, connection in enumerate(quiet)]
        times = [one for times in await asyncio.gather(*each) for one in times]
        if is_noisy:
            sent.update(pipe.recv())
        return times

    sender.start()
    try:
        its_pipe.close()
        pipe.recv()
        await turn(False)
        pairs = await turns(rounds, turn)
    finally:
        sender.terminate()
        sender.join()
    pooled = [[one for pair in pairs for one in pair[side]] for side in (0, 1)]
    print(f"{len(quiet)} quiet tenants, {rounds} rounds: {len(pooled[0])} confirms alone, {len(pooled[1])} beside the noisy one")
    given = sum(count for status, count in sent.items() if status < 300)
    offered, given = sent.total() / rounds / seconds, given / rounds / seconds
    print(f"the noisy tenant offered {offered:.0f} a second and was given {given:.1f}; by status: {dict(sorted(sent.items()))}")
    print(f"quiet publishes refused: {refused.total()}" + (f"; by status: {dict(refused)}" if refused else ""))
    for nth in (50, 99):
        alone, beside = (percentile(times, nth) for times in pooled)
        print(f"p{nth} of a quiet confirm, all turns pooled: {alone:.3f} ms alone, {beside:.3f} ms beside it, ratio {beside / alone:.3f}")
        print(f"p{nth}, ratio of each round:", summary([percentile(beside, nth) / percentile(alone, nth) for alone, beside in pairs]))
    return not refused


async def cost(options, broker):
    # A timeout would cost a system call for each request.
    rounds, admin, publisher = options.rounds or 1001, broker.connect(), broker.connect(timeout=None)
    publisher.token = token_of(broker, "only")

    def publish(count, has_rates):
        for _ in range(count):
            said = publisher.send(PUBLISH, os.urandom(SIZE))
            assert said.status == 201 and said.body.endswith(b"}\n"), said
        assert (b"ratelimit" in said.head) == has_rates, said

    async def turn(has_rates):
        rates = {"tiers": {"t": LARGE_TIER}, "default_tier": "t"} if has_rates else {"tiers": None, "default_tier": None}
        admin.send("PATCH /api/v1/rates", rates).expect_success()
        # The audit log writes the change meanwhile.
        publish(20, has_rates)
        before, begun = broker.program.processor_seconds(), time.monotonic()
        publish(PUBLISHES_A_TURN, has_rates)
        return PUBLISHES_A_TURN / (time.monotonic() - begun), (broker.program.processor_seconds() - before) / PUBLISHES_A_TURN * 1e6

    await turn(False)
    pairs = await turns(rounds, turn)
    rate, used = (statistics.median(without[at] for without, _ in pairs) for at in (0, 1))
    print(f"one publisher, {rounds} rounds: without rates {rate:.0f} publishes a second, {used:.1f} µs of the broker's processor time each")
    print("publishes a second, ratio to without rates:", summary([rated[0] / without[0] for without, rated in pairs]))
    print("processor time of a message, the same:", summary([rated[1] / without[1] for without, rated in pairs]))
    return True


def main():
    parts = {"noisy": noisy, "cost": cost}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--only", choices=parts)
    numbers = (("rounds", None, 2), ("seconds", None, 1), ("tenants", 50, 1), ("connections", 64, 1))
    for name, default, _ in numbers:
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    for name, _, least in numbers:
        if getattr(options, name) is not None and getattr(options, name) < least:
            parser.error(f"--{name} must be at least {least}")
    is_fine = True
    for part in [parts[options.only]] if options.only else parts.values():
        with closing(Broker(options.program)) as broker:
            broker.token = broker.create_token(rights=["admin"])["token"]
            broker.send(f"PUT {QUEUE}", {"max_queue_depth": 0}).expect_success()
            is_fine &= asyncio.run(part(options, broker))
    return 0 if is_fine else 1


if __name__ == "__main__":
    sys.exit(main())
