"""A shard changes its owner: again and again under load, or because one connection is broken."""

import asyncio
import collections
import contextlib
import itertools
import json
import time
from argparse import Namespace
from typing import Any

from lab import rounds
from testkit import comes_true
from users import NoAnswer

LINES = "Content-Type: application/x-ndjson\r\n"
COUNT, WINDOW = 5, 8
THROTTLED = {"max": 32, "wait_ms": 200, "lease_ms": 3_600_000, "session": "s"}
THROTTLED["throttles"] = [{"name": "t", "limits": [{"count": COUNT, "per_ms": WINDOW * 1_000}]}]
HOUR = 3_600
# A handover may forget the last three seconds of a window, and the rest is for a slow sync. The handover's own duration does not count.
FORGOTTEN_MAX = 5


def throttle(name: str, count: int, per_ms: int, **more: object) -> dict[str, object]:
    return {"name": name, "limits": [{"count": count, "per_ms": per_ms}], **more}


async def three_nodes(lab: Any, *queues: str) -> None:
    for _ in range(3):
        await lab.add(None)
    await lab.whole()
    for queue in queues:
        await lab.ask(f"PUT /api/v1/queue/{queue}", {"max_queue_depth": 0})


async def hand_over(lab: Any) -> None:
    """Shard 1 has the first queue."""
    old = (await lab.until("the shard has an owner", lambda view: view["shards"][1]["owner"]))["shards"][1]["owner"]
    await lab.ask("POST /api/v1/cluster/drain", {"node": old})
    await lab.until("the shard has another owner", lambda view: view["shards"][1]["owner"] not in (None, old))
    await lab.ask("POST /api/v1/cluster/activate", {"node": old})


async def window_age(lab: Any) -> float:
    """Uses up the limit of `work:hour`. Gives the seconds of its window that have passed, as the shard's leader counts them."""
    left = 0.0

    async def is_closed() -> bool:
        nonlocal left
        answer = await lab.ask("POST /api/v1/queue/work:hour/receive", {"lease_ms": HOUR * 1_000}, expected=(200, 503, 504))
        left = (answer.get("ends_in_ms") or 0) / 1_000
        return left > WINDOW

    assert await comes_true(is_closed, 60), "a throttle does not close"
    # In a cluster a window is a thousandth longer.
    return HOUR * 1.001 - left


async def hand_window_over(lab: Any) -> None:
    async def is_old() -> bool:
        return await window_age(lab) > 2 * FORGOTTEN_MAX

    # A younger window could begin again unnoticed.
    assert await comes_true(is_old, 60), "a throttle's window stands still"
    before = await window_age(lab)
    await hand_over(lab)
    after = await window_age(lab)
    assert after >= before - FORGOTTEN_MAX, f"a handover sets a throttle's window back from {before:.1f} s to {after:.1f} s"


async def handovers(lab: Any, options: Namespace) -> None:
    """The status of each line of a batch is true, and a throttle neither exceeds its limit nor begins its window again."""
    await three_nodes(lab, "work:lines", "work:paced")
    await lab.ask("POST /api/v1/queue/work:paced/messages", b'{"payload":"x"}\n' * 1_000, headers=LINES)
    await lab.ask("PUT /api/v1/queue/work:hour", {"throttles": [throttle("hour", 1, HOUR * 1_000)]})
    await lab.ask("POST /api/v1/queue/work:hour/messages", b'{"payload":"x"}\n' * 10, headers=LINES)
    statuses: dict[str, int] = {}
    delivered: set[str] = set()
    # Each delivery was handed over between these two times.
    paced: list[tuple[float, float]] = []
    numbers, ended = itertools.count(), asyncio.Event()

    async def ask(caller: Any, host: Any, path: str, body: object, headers: str = "") -> tuple[int, Any]:
        with contextlib.suppress(NoAnswer):
            status, answer = await caller.ask(host, f"POST /api/v1/queue/work:{path}", body, headers, patience=40)
            return status, answer
        return 504, {}

    async def publish(host: Any, caller: Any) -> None:
        while not ended.is_set():
            names = [str(next(numbers)) for _ in range(20)]
            lines = "".join(json.dumps({"payload": name}) + "\n" for name in names)
            status, answer = await ask(caller, host, "lines/messages", lines.encode(), LINES)
            assert "reading only" not in str(answer), answer
            each = [line["status"] for line in answer["results"]] if status == 200 else [status] * len(names)
            statuses.update(zip(names, each, strict=True))
            await asyncio.sleep(0.05)

    async def work(caller: Any) -> bool:
        _, answer = await ask(caller, lab.hosts[0], "lines/receive", {"max": 32, "wait_ms": 200, "lease_ms": 2_000})
        if messages := answer.get("messages"):
            delivered.update(message["payload"] for message in messages)
            await ask(caller, lab.hosts[0], "lines/ack", {"receipts": [message["receipt"] for message in messages]})
        return bool(messages)

    async def keep_working(caller: Any) -> None:
        while not ended.is_set():
            await work(caller)

    async def receive_paced(caller: Any) -> None:
        while not ended.is_set():
            asked = time.monotonic()
            _, answer = await ask(caller, lab.hosts[1], "paced/receive", THROTTLED)
            paced.extend((asked, time.monotonic()) for _ in answer.get("messages", []))

    async def operate() -> int:
        count = 0
        for count in rounds(options):
            await hand_window_over(lab)
            # An owner's time counts from its first note to its last, and it writes one a second.
            await asyncio.sleep(3 if count < 12 else 0.2)
        # Deliveries go on after the last handover, and are enough to exceed the limit.
        so_far = max(len(paced), COUNT)
        while len(paced) <= so_far:
            await lab.goes_on(lambda: {"throttled deliveries": len(paced)})
        ended.set()
        return count

    users = [publish(host, lab.caller()) for host in lab.hosts]
    count, *_ = await asyncio.gather(operate(), *users, keep_working(lab.caller()), receive_paced(lab.caller()))
    caller, confirmed = lab.caller(), {name for name, status in statuses.items() if status == 201}

    async def is_drained() -> bool:
        while await work(caller):
            pass
        return confirmed <= delivered

    assert await comes_true(is_drained, 60), f"{len(confirmed - delivered)} confirmed lines never came"
    refused = [name for name in delivered if statuses[name] not in (201, 504)]
    assert not refused, f"lines were refused and delivered: {refused}"
    lab.say(f"{count} handovers; lines by status: {dict(collections.Counter(statuses.values()))}")
    for (earliest, _), (_, latest) in zip(paced, paced[COUNT:], strict=False):
        assert latest - earliest >= WINDOW, f"{COUNT + 1} deliveries within {latest - earliest:.2f} s"
    lab.say(f"{len(paced)} deliveries at {COUNT} in {WINDOW} s")


async def broken_link(lab: Any, _: Namespace) -> None:
    """Two nodes do not reach each other. The third leads the meta group, and gets the shard."""
    await three_nodes(lab, "jobs")
    tries = itertools.count()
    while (view := await lab.whole())["shards"][1]["owner"] == view["meta"]["leader"]:
        assert next(tries) < 30, "the shard stays with the leader of the meta group"
        # A drain moves the lead of the meta group too, so only chance parts the two.
        await hand_over(lab)
    owner = lab.hosts[view["shards"][1]["owner"] - 1]
    other = next(host for host in lab.hosts if host is not owner and host.number != view["meta"]["leader"])
    owner.cut(other)
    other.cut(owner)
    begun = time.monotonic()

    async def all_serve() -> bool:
        answers = [await lab.ask("POST /api/v1/queue/jobs/messages", b"x", host, (201, 503, 504)) for host in lab.hosts]
        return all("id" in answer for answer in answers)

    assert await comes_true(all_serve, 60), "a node refuses the queue"
    lab.say(f"all nodes serve the queue {time.monotonic() - begun:.0f} s after the cut")
