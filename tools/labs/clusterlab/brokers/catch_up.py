"""A new node, or one that was away, catches up with a backlog while publishers go on."""

import asyncio
import os
import signal
import subprocess
import time
from argparse import Namespace

from hosts import run
from lab import Lab
from testkit import noise, noise_text
from users import Caller, Users

SIZE = 64 << 10
PUBLISHERS = 8


def p99(times):
    return sorted(times)[len(times) * 99 // 100] * 1_000


def slow_down_syncs(lab: Lab, millis: int) -> None:
    """For the nodes that start from now on."""
    if millis:
        run(f"cc -shared -fPIC -DSYNC_MS={millis} -o {lab.dir}/slow.so {os.path.dirname(__file__)}/slow_syncs.c")
        lab.environment["LD_PRELOAD"] = f"{lab.dir}/slow.so"


def compare_with_disk(lab: Lab, options: Namespace, seconds: float) -> float:
    """The rate of catching up, as a share of that at which the disk takes a new file with a sync for each MiB."""
    block, count, begun = os.urandom(1 << 20), 256, time.monotonic()
    with open(f"{lab.dir}/probe", "wb", buffering=0) as file:
        os.remove(file.name)
        for _ in range(count):
            file.write(block)
            time.sleep(options.sync_ms / 1_000)
            os.fdatasync(file)
        rate, disk = options.gib * (1 << 30) / seconds, count * len(block) / (time.monotonic() - begun)
    lab.say(f"it has caught up in {seconds:.1f} s, at {rate / 1e6:.0f} MB/s: {rate / disk:.2f} of the disk's {disk / 1e6:.0f} MB/s")
    return rate / disk


async def start_cluster(lab: Lab, in_memory: int) -> None:
    for number in range(3):
        await lab.add("tmpfs" if number < in_memory else None)
    await lab.whole()
    for name in ["backlog:a", "backlog:live"]:
        await lab.ask(f"PUT /api/v1/queue/{name}", {"max_queue_depth": 0})


async def publish_backlog(lab: Lab, options: Namespace) -> None:
    wanted, stored = int(options.gib * (1 << 30)) // SIZE, 0
    while stored < wanted:
        lines = "".join(f'{{"payload":"{noise_text(SIZE)}"}}\n' for _ in range(32)).encode()
        answer = await lab.ask("POST /api/v1/queue/backlog:a/messages", lines, expected=(200, 207, 429, 503), headers="Content-Type: application/x-ndjson\r\n")
        stored += sum(result["status"] == 201 for result in answer.get("results", []))
    lab.say(f"the backlog has {stored * SIZE / (1 << 30):.1f} GiB")


async def restart_behind(lab: Lab, options: Namespace) -> None:
    """The next node stops as soon as the one that was away is ready."""
    program, lab.program = lab.program, options.earlier or lab.program
    await start_cluster(lab, 2 if options.own_disk else 0)
    _, second, away = lab.hosts
    away.end(signal.SIGTERM)
    await publish_backlog(lab, options)
    slow_down_syncs(lab, options.sync_ms)
    lab.program, lab.pause, users = program, 0.05, Users(lab, ["backlog:live"])
    queue = users.queues[0]
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(users.publish(queue))
        away.start()
        begun = time.monotonic()
        await lab.ready(away, seconds=3_600)
        seconds = time.monotonic() - begun
        # A file may go while `du` runs, which is an error to it.
        used = subprocess.run(["du", "-sb", f"{away.dir}/data/logs"], capture_output=True).stdout
        assert int(used.split()[0]) >= options.gib * (1 << 30), "it is ready before it has the backlog"
        for shard in (await lab.ask("GET /api/v1/cluster"))["shards"]:
            own = next(copy for copy in shard["copies"] if copy["node"] == away.number)
            assert not (own["catching_up"] or {}).get("records"), f"it is ready, and lacks records: {shard}"
        await asyncio.to_thread(second.end, signal.SIGTERM)
        await lab.goes_on(lambda: {"confirms": len(queue.confirmed)})
        users.publishes = False
    lab.say(f"at most {queue.longest_gap[0]:.1f} s without a confirm")
    share = compare_with_disk(lab, options, seconds)
    assert options.untimed or queue.longest_gap[0] < 2, "the shard has paused"
    assert options.untimed or share >= 0.5, "it catches up at less than half of the disk's rate"


async def catch_up(lab, options):
    await start_cluster(lab, 3 if options.own_disk else 0)
    await publish_backlog(lab, options)
    slow_down_syncs(lab, options.sync_ms)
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
            status, _ = await caller.ask(owner, "POST /api/v1/queue/backlog:live/messages", noise(1024), patience=10)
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
    compare_with_disk(lab, options, seconds)
    lab.say(f"p99 of a confirm: {before:.2f} ms before, {during:.2f} ms meanwhile, {after:.2f} ms after")
    lab.say(f"meanwhile it was {during / ((before + after) / 2):.2f} times as long")
