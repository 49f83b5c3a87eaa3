"""Upgrades a cluster of an earlier version one node at a time, under load and throttles."""
# mypy: allow-untyped-calls

import asyncio
import json
import signal
import time

from faults import LETTERS
from handovers import HOUR, LINES, throttle
from lab import Lab
from tenants import add_live_tenants
from throttles import Workers, check_windows
from users import Users

# Deliveries in a window of so many seconds. The quota is used up before the upgrade, and must stay so.
PACE, QUOTA = (6, 2), (3, HOUR)


async def check_requests(lab: Lab, queues: list[str], others: list[str]) -> None:
    """What goes another way between nodes than a publish does: lines for many queues, lists, and changes of the catalogue.

    Each of the queues gets a throttle of its name. `others` are the other throttles.
    """
    for name in queues:
        throttles = [throttle(name, 1000, 1000)]
        await lab.ask(f"POST /api/v1/queue/{name}/throttles", {"session": "s", "throttles": throttles})
    for host in lab.hosts:
        for name in queues:
            line = json.dumps({"queue": name, "payload": "x"}).encode()
            stored = await lab.ask("POST /api/v1/messages", line, host)
            assert stored["status"] == 200, (host.number, stored)
            got = await lab.ask(f"POST /api/v1/queue/{name}/receive", {"wait_ms": 5_000}, host)
            acks = {"queues": [{"queue": name, "receipts": [got["messages"][0]["receipt"]]}]}
            assert (await lab.ask("POST /api/v1/ack", acks, host))["results"] == ["done"]
        listed = await lab.ask("GET /api/v1/queue?sort=name", host=host)
        assert not any(queue.get("trouble") for queue in listed["queues"]), (host.number, listed)
        throttles = (await lab.ask("GET /api/v1/throttle", host=host))["throttles"]
        assert [one["name"] for one in throttles] == sorted([*others, *queues]), (host.number, throttles)
        await lab.ask("PUT /api/v1/queue/short", host=host)
        await lab.ask("DELETE /api/v1/queue/short", host=host)


async def check_between_handovers(lab: Lab, queues: list[str], others: list[str]) -> None:
    """A failure counts unless a shard has changed its leader meanwhile."""
    while True:
        terms = [shard["term"] for shard in (await lab.whole())["shards"]]
        try:
            return await check_requests(lab, queues, others)
        except AssertionError:
            if terms == [shard["term"] for shard in (await lab.whole())["shards"]]:
                raise


async def throttled_queues(lab: Lab, seconds: float) -> dict[str, list[str]]:
    """Makes queues with backlogs, and gives those of each throttle. A session declares it, since every release can do that."""
    queues = {"quota": ["quota"], "p0": ["p0"], "p1": ["p1"], "p2": ["p2"]}
    # Shards share throttles from the cluster's format 2 on.
    if (await lab.whole()).get("format", 1) >= 2:
        queues["shared"] = ["s0", "s1"]
    for name, sharing in queues.items():
        count, window = QUOTA if name == "quota" else PACE
        session = {"session": "s", "lapse_ms": HOUR * 1_000, "throttles": [throttle(name, count, window * 1_000)]}
        for queue in sharing:
            await lab.ask(f"PUT /api/v1/queue/{queue}", {"max_queue_depth": 0})
            await lab.ask(f"POST /api/v1/queue/{queue}/throttles", session)
            for _ in range(1 + int(seconds / 100)):
                await lab.ask(f"POST /api/v1/queue/{queue}/messages", b'{"payload":"x"}\n' * 1_000, headers=LINES)
    for _ in range(QUOTA[0]):
        got = await lab.ask("POST /api/v1/queue/quota/receive", {"max": 1, "wait_ms": 20_000, "lease_ms": HOUR * 1_000})
        assert got["messages"], got
    return queues


async def upgrade(lab: Lab, earlier: str, seconds: float) -> None:
    later, lab.program = lab.program, earlier
    for _ in range(3):
        await lab.add("4G")
    await lab.whole()
    users, quiet = Users(lab, ["q0", "q1", "q2"]), ["t0", "t1", "t2"]
    for path in [*(queue.path for queue in users.queues), LETTERS]:
        await lab.ask(f"PUT {path}", {"max_queue_depth": 0, "max_attempts": 1000, "retry_delay_ms": 0})
    for queue in users.queues:
        await lab.ask(f"PATCH {queue.path}", {"dead_letter_queue": "letters"})
    for name in quiet:
        await lab.ask(f"PUT /api/v1/queue/{name}")
    throttled, workers = await throttled_queues(lab, seconds), {host: Workers(lab, 1_000) for host in lab.hosts}
    paced = [queue for name, queues in throttled.items() if name != "quota" for queue in queues]
    users.rejects, lab.program, lab.pause = True, later, 0.1
    tenants: dict[str, str] = {}

    def counts() -> dict[str, int]:
        confirms = {f"confirms of {queue.name}": len(queue.confirmed) for queue in users.queues}
        acks = {f"acks of {queue.name}": len(queue.acked) for queue in users.queues}
        deliveries = {f"{queue} at node {host.number}": len(own.stamps[queue]) for host, own in workers.items() for queue in paced}
        return confirms | acks | deliveries

    async def check_service(state: str) -> None:
        await lab.whole()
        await asyncio.gather(lab.goes_on(counts), asyncio.sleep(seconds / 5))
        await check_between_handovers(lab, quiet, list(throttled))
        if (await lab.whole()).get("format", 1) >= 2:
            await add_live_tenants(lab, tenants)
        owners = [shard["owner"] for shard in (await lab.whole())["shards"] if shard["queues"]]
        lab.say(f"{state}: every node delivers; the shards with queues are led by {owners}")

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(users.collect(LETTERS))
        publishers = [tasks.create_task(users.publish(queue)) for queue in users.queues * 2]
        for queue in users.queues:
            tasks.create_task(users.work(queue))
        for host, own in workers.items():
            for name in ["quota", *paced]:
                tasks.create_task(own.work(name, host, 1))
        await check_service("no node is upgraded")
        for host in lab.hosts:
            await asyncio.to_thread(host.end, signal.SIGTERM)
            host.start()
            await check_service(f"node {host.number} is upgraded")
            if host.number == 2:
                # So far new nodes have forwarded to old ones. This makes sure of the other direction.
                await lab.ask("POST /api/v1/cluster/drain", {"node": 3})
                await lab.until("new nodes lead", lambda view: all(shard["owner"] in (1, 2) for shard in view["shards"]))
                await check_service("node 3 is drained")
                await lab.ask("POST /api/v1/cluster/activate", {"node": 3})
        for own in workers.values():
            own.works = False
        users.publishes, users.rejects = False, False
        await asyncio.gather(*publishers)
        until = time.monotonic() + 60
        while any(queue.waiting() for queue in users.queues) and time.monotonic() < until:
            await asyncio.sleep(0.5)
        users.works = False
    users.check_end()
    for name in quiet:
        max_dead = (await lab.ask(f"GET /api/v1/queue/{name}"))["settings"]["max_dead"]
        assert max_dead == 0, f"{name} keeps the earlier default of max_dead: {max_dead}"
    for name, queues in throttled.items():
        stamps = [stamp for own in workers.values() for stamp in own.of(queues)]
        assert name != "quota" or not stamps, f"{len(stamps)} deliveries beyond a limit that was used up"
        check_windows(name, stamps, *PACE)
        lab.say(f"throttle {name}: {len(stamps)} deliveries, and no window above its limit")
    confirmed = sum(len(queue.confirmed) for queue in users.queues)
    letters = sum(len(queue.letters) for queue in users.queues)
    gap = max(queue.longest_gap[0] for queue in users.queues)
    lab.say(f"{confirmed} confirmed messages and {letters} dead letters were all delivered; at most {gap:.1f} s without a confirm")
