"""A node is replaced, and its successor fetches a backlog while publishers go on."""

import asyncio
import json
import os
import time

from users import Caller

SIZE = 64 << 10
PUBLISHERS = 8


def p99(times):
    return sorted(times)[len(times) * 99 // 100] * 1_000


async def catch_up(lab, options):
    for _ in range(3):
        await lab.add(None)
    await lab.whole()
    for name in ["backlog:a", "backlog:live"]:
        await lab.ask(f"PUT /api/v1/queue/{name}", {"max_queue_depth": 0})
    line = json.dumps({"payload": os.urandom(SIZE // 2).hex()}).encode() + b"\n"
    wanted, stored = int(options.gib * (1 << 30)) // SIZE, 0
    while stored < wanted:
        answer = await lab.ask("POST /api/v1/queue/backlog:a/messages", line * 32, expected=(200, 207, 429, 503), headers="Content-Type: application/x-ndjson\r\n")
        stored += sum(result["status"] == 201 for result in answer.get("results", []))
    lab.say(f"the backlog has {stored * SIZE / (1 << 30):.1f} GiB")
    view = await lab.whole()
    owner = next(host for host in lab.hosts if host.number == view["shards"][1]["owner"])
    lost = next(host for host in reversed(lab.hosts) if host is not owner)
    # Or the owner would hand shards over meanwhile.
    for host in lab.hosts:
        if host is not owner:
            await lab.ask("POST /api/v1/cluster/drain", {"node": host.number})
    times = []

    async def publish():
        caller = Caller(lab.token)
        while True:
            begun = time.monotonic()
            status, _ = await caller.ask(owner, "POST /api/v1/queue/backlog:live/messages", b"x" * 1024, patience=10)
            assert status in (201, 503), status
            times.append(time.monotonic() - begun)
            await asyncio.sleep(0.005)

    async def measure(during):
        times.clear()
        begun = time.monotonic()
        await during
        return p99(times), time.monotonic() - begun

    async def replace():
        await lab.add(None)
        await lab.ask("POST /api/v1/cluster/leave", {"node": lost.number}, owner)
        await lab.until("the lost node has left", lambda view: len(view["nodes"]) == 3, owner, seconds=3_600)

    async with asyncio.TaskGroup() as tasks:
        publishers = [tasks.create_task(publish()) for _ in range(PUBLISHERS)]
        os.sync()
        before, _ = await measure(asyncio.sleep(15))
        await asyncio.to_thread(lab.lose, lost)
        await asyncio.sleep(5)
        during, seconds = await measure(replace())
        await lab.whole()
        after, _ = await measure(asyncio.sleep(15))
        for publisher in publishers:
            publisher.cancel()
    lab.say(f"it has caught up in {seconds:.0f} s, at {stored * SIZE / seconds / 1e6:.0f} MB/s")
    lab.say(f"p99 of a confirm: {before:.2f} ms before, {during:.2f} ms meanwhile, {after:.2f} ms after")
    lab.say(f"meanwhile it was {during / ((before + after) / 2):.2f} times as long")
