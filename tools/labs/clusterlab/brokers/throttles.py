"""Three queues on three nodes share two throttles: first without faults, beside local ones, and then through faults."""
# mypy: allow-untyped-calls

import asyncio
import collections
import contextlib
import json
import random
import time
from argparse import Namespace
from typing import Any

from faults import cut_off, cut_one_link, cut_one_way, stop
from handovers import LINES, three_nodes, throttle
from hosts import Host
from lab import Lab, rounds
from users import NoAnswer

KEYS, PAUSE_MAX = 100_000, 5.0
# A delivery was handed over between these two times.
Stamp = tuple[float, float]


def check_windows(name: str, stamps: list[Stamp], count: int, window: float) -> None:
    """Counts the deliveries that certainly lie in one window."""
    fitting = [(asked, got) for asked, got in stamps if got <= asked + window]
    inside = 0
    for _, leaves in sorted([(got, False) for _, got in fitting] + [(asked + window, True) for asked, _ in fitting]):
        inside += -1 if leaves else 1
        assert inside <= count, f"{name}: more than {count} deliveries within {window} s"


class Workers:
    def __init__(self, lab: Lab, wait_ms: int) -> None:
        self.lab, self.wait_ms, self.works = lab, wait_ms, True
        self.stamps: dict[str, list[Stamp]] = collections.defaultdict(list)
        self.keys: dict[str, list[Stamp]] = collections.defaultdict(list)

    async def work(self, queue: str, host: Host, most: int = 32) -> None:
        caller = self.lab.caller()
        while self.works:
            asked, body = time.monotonic(), {"max": most, "wait_ms": self.wait_ms, "lease_ms": 3_600_000}
            messages: list[Any] = []
            with contextlib.suppress(NoAnswer):
                _, answer = await caller.ask(host, f"POST /api/v1/queue/{queue}/receive", body, patience=2)
                messages = answer.get("messages", [])
            for message in messages:
                self.stamps[queue].append((asked, time.monotonic()))
                self.keys[message["payload"]].append((asked, time.monotonic()))
            if not messages or most == 1:
                await asyncio.sleep(0.002 if most > 1 else 0.02)

    def of(self, queues: list[str]) -> list[Stamp]:
        return [stamp for queue in queues for stamp in self.stamps[queue]]

    def longest_pause(self, queue: str, since: float) -> float:
        times = sorted([since, time.monotonic(), *(got for _, got in self.stamps[queue] if got > since)])
        return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))


async def make(lab: Lab, queue: str, throttles: list[dict[str, object]], keys: list[int]) -> None:
    await lab.ask(f"PUT /api/v1/queue/{queue}", {"max_queue_depth": 0, "throttles": throttles})
    for first in range(0, len(keys), 1_000):
        lines = (json.dumps({"payload": str(key), "headers": {"key": str(key)}}) for key in keys[first : first + 1_000])
        await lab.ask(f"POST /api/v1/queue/{queue}/messages", "\n".join(lines).encode(), headers=LINES)


async def compare(lab: Lab, count: int, per_ms: int, seconds: float) -> float:
    """The rate of a throttle that three queues share, as a part of that of a local one."""
    shared, local, workers = [f"s{count}-{nth}" for nth in range(3)], f"l{count}", Workers(lab, 1_000)
    for queue in [*shared, local]:
        await make(lab, queue, [throttle(queue.split("-")[0], count, per_ms)], [0] * int(110 * (seconds + 3)))
    async with asyncio.TaskGroup() as tasks:
        for queue, host in [*zip(shared, lab.hosts, strict=True), *((local, host) for host in lab.hosts)]:
            tasks.create_task(workers.work(queue, host))
        await asyncio.sleep(seconds)
        workers.works = False

    def rate(queues: list[str]) -> float:
        # From a delivery to the one that has its place in a later window.
        times = sorted(got for _, got in workers.of(queues))[count:]
        last = (len(times) - 1) // count * count
        return last / (times[last] - times[0])

    parts = [len(workers.stamps[queue]) for queue in shared]
    lab.say(f"{count} per {per_ms} ms: shared {rate(shared):.1f} a second, in parts of {parts}; local {rate([local]):.1f}")
    return rate(shared) / rate([local])


async def kill(_: Lab, host: Host, lasting: Any) -> None:
    """Without a false clock: a throttle allows for 500 ppm only."""
    host.end()
    await lasting()
    host.start()


async def throttles(lab: Lab, options: Namespace) -> None:
    await three_nodes(lab)
    if options.untimed:
        lab.say("not judged: the rate of a shared throttle, and the length of pauses")
    else:
        shares = [await compare(lab, count, per_ms, 15) for count, per_ms in [(9, 100), (100, 1_000)]]
        assert min(shares) >= 0.95, f"a shared throttle has {shares} of a local one's rate"
    queues, workers = ["q0", "q1", "q2"], Workers(lab, 30)
    both = [throttle("all", 9, 100), throttle("each", 2, 1_000, key=[{"header": "key"}])]
    duration = 20 * options.rounds if options.rounds else options.seconds
    for queue in queues:
        # A tenth of the messages have one of a few keys, so that those are at their limit.
        count = int(45 * duration) + 2_000
        await make(lab, queue, both, [random.randrange(KEYS if random.random() < 0.9 else 3) for _ in range(count)])
    await make(lab, "free", [], [KEYS] * (int(200 * duration) + 4_000))
    pauses, free_pauses = [], []
    async with asyncio.TaskGroup() as tasks:
        for host in lab.hosts:
            tasks.create_task(workers.work("free", host, 1))
            for queue in queues:
                tasks.create_task(workers.work(queue, host))
        for _ in rounds(options):
            fault, view = random.choice([kill, stop, cut_off, cut_one_way, cut_one_link]), await lab.whole()
            # Shard 0 has the lender.
            node = random.choice([view["shards"][0]["owner"], random.randint(1, 3)])
            begun, seconds = time.monotonic(), random.uniform(0.5, 6)
            await fault(lab, lab.hosts[node - 1], lambda seconds=seconds: asyncio.sleep(seconds))
            await lab.whole()
            await lab.goes_on(lambda: {f"deliveries of {queue}": len(workers.stamps[queue]) for queue in queues})
            await asyncio.sleep(2)
            pause, free = max(workers.longest_pause(queue, begun) for queue in queues), workers.longest_pause("free", begun)
            role = ", the lender," if node == view["shards"][0]["owner"] else ""
            lab.say(f"{fault.__name__} of node {node}{role} for {seconds:.1f} s: pauses of {pause:.1f} s, unthrottled {free:.1f} s")
            # One broken link stops a shard until the nodes notice it, with or without a throttle.
            pauses += [pause] if fault is not cut_one_link else []
            free_pauses.append(free)
        workers.works = False
    check_windows("all", workers.of(queues), 9, 0.1)
    for key, stamps in workers.keys.items():
        if key != str(KEYS):
            check_windows(f"key {key}", stamps, 2, 1)
    lab.say(f"{len(free_pauses)} faults; {len(workers.of(queues))} deliveries, and no window above its limit")
    assert options.untimed or max(pauses, default=0) <= PAUSE_MAX, f"a throttled queue paused for more than {PAUSE_MAX} s"
