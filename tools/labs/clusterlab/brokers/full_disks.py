"""Another program holds all three disks at 0 bytes, from just after publishes on. Receives, extends, acks and purges go on."""

import asyncio
import contextlib
import itertools
import json
import shutil
import signal
import time
from argparse import Namespace
from typing import Any

from tenants import add_live_tenants
from testkit import comes_true, noise_text
from users import NoAnswer

LINES = "Content-Type: application/x-ndjson\r\n"
LEASE = {"lease_ms": 3_600_000}
LAST_ATTEMPTS = 1_000


async def hold_full(lab: Any) -> None:
    while True:
        for host in lab.hosts:
            # XFS needs some blocks for the call itself.
            for left in (1 << 20, 0):
                with contextlib.suppress(OSError):
                    host.leave_free(min(left, shutil.disk_usage(host.dir).free))
            with contextlib.suppress(OSError), open(f"{host.dir}/rest", "ab", buffering=0) as rest:
                while shutil.disk_usage(host.dir).free:
                    rest.write(bytes(1_024))
        await asyncio.sleep(0.1)


async def give_back(lab: Any) -> None:
    """Each node in turn stands still for longer than the leases of the last attempts that it passes on. No job dies unseen."""
    seen: set[str] = set()

    async def work(host: Any, count: int) -> None:
        while len(seen) < count:
            with contextlib.suppress(NoAnswer):
                answer = await lab.ask("POST /api/v1/queue/work:once/receive", {"wait_ms": 500, "lease_ms": 1_000}, host, (200, 503, 504))
                seen.update(message["id"] for message in answer.get("messages", []))

    async def pause(host: Any, count: int) -> None:
        while len(seen) < count:
            await asyncio.sleep(0)
        host.process.send_signal(signal.SIGSTOP)
        await asyncio.sleep(7)
        host.process.send_signal(signal.SIGCONT)

    for nth, host in enumerate(lab.hosts, 1):
        workers = [work(host, LAST_ATTEMPTS * nth // len(lab.hosts)) for _ in range(8)]
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(pause(host, len(seen) + 50), *workers), 60)
    assert len(seen) == LAST_ATTEMPTS, f"{LAST_ATTEMPTS - len(seen)} last attempts have reached no worker"
    lab.say("paused nodes give their deliveries back")


async def full_disks(lab: Any, options: Namespace) -> None:
    for _ in range(3):
        await lab.add("300M")
    await lab.whole()

    async def ask(line: str, body: object = b"", headers: str = "", expected: tuple[int, ...] = (200, 201)) -> Any:
        """A node whose disk is full first hands its shards over, so a request may have to be sent again."""
        (method, path), until = line.split(), time.monotonic() + 15
        while True:
            allowed = (*expected, 503, 504) if time.monotonic() < until else expected
            answer = await lab.ask(f"{method} /api/v1/queue/work:{path}", body, headers=headers, expected=allowed)
            if answer.get("code") not in ("ERR_UNAVAILABLE", "ERR_OUTCOME_UNKNOWN"):
                return answer
            await asyncio.sleep(0.05)

    async def publish(queue: str, count: int, size: int) -> int:
        lines = "".join(json.dumps({"payload": noise_text(size)}) + "\n" for _ in range(count))
        answer = await ask(f"POST {queue}/messages", lines.encode(), LINES, (200, 429))
        return sum(line["status"] == 201 for line in answer.get("results", []))

    async def receive(queue: str, lease_ms: int) -> list[str]:
        return [message["receipt"] for message in (await ask(f"POST {queue}/receive", {"max": 32, "lease_ms": lease_ms}))["messages"]]

    for queue in ["held", "slow", "big", "late"]:
        await ask(f"PUT {queue}", {"max_queue_depth": 0})
    for queue, count, size in [("held", 1_000, 1), *[("slow", 1_000, 1)] * 5, *[("big", 10, 250_000)] * 8]:
        assert await publish(queue, count, size) == count
    await ask("PUT once", {"max_attempts": 1})
    assert await publish("once", LAST_ATTEMPTS, 1) == LAST_ATTEMPTS
    held = [receipt for _ in range(32) for receipt in await receive("held", LEASE["lease_ms"])]
    late = 0

    async def takes_more() -> bool:
        nonlocal late
        late += (more := await publish("late", 20, 1_000))
        return more > 0

    async def none_can_write() -> bool:
        copies = (await lab.ask("GET /api/v1/cluster"))["shards"][1]["copies"]
        return all("broker/queue" in str(copy["catching_up"]) for copy in copies)

    # A copy keeps messages in memory for up to 5 s. It may just have written them when its disk fills up.
    for tries in itertools.count(1):
        assert tries <= 10, "the copies have always written everything"
        assert await comes_true(takes_more, 120)
        filler = asyncio.create_task(hold_full(lab))
        while await takes_more():
            pass
        if await comes_true(none_can_write, 8):
            break
        filler.cancel()
        for host in lab.hosts:
            host.leave_free(None)
    lab.say(f"all disks are full, and {late} messages are in no queue's log")
    begun, rounds, acked, longest = time.monotonic(), 0, 0, 0.0
    while (now := time.monotonic()) < begun + options.seconds:
        assert set((await ask("POST held/extend", {"receipts": held, **LEASE}))["results"]) == {"done"}
        if acked < 4_000 * (now - begun) / options.seconds and (receipts := await receive("slow", 30_000)):
            acked += (await ask("POST slow/ack", {"receipts": receipts}))["results"].count("done")
        rounds, longest = rounds + 1, max(longest, time.monotonic() - now)
        assert longest < 25, f"the shard has answered nothing for {longest:.0f} s"
        # A long run leaves the processor to others. The first seconds write more than the reserved files hold.
        await asyncio.sleep(0 if now < begun + 60 else 0.2)
    lab.say(f"{rounds} extends of 1,000 leases, and {acked} receives with their acks; the slowest round took {longest:.1f} s")
    await add_live_tenants(lab, {})
    await give_back(lab)
    for host in lab.hosts:
        host.end()
    for host in lab.hosts:
        host.start()
    await lab.until("the shard has an owner", lambda view: not view["trouble"] and view["shards"][1]["owner"])
    assert set((await ask("POST held/ack", {"receipts": held}))["results"]) <= {"done", "already"}
    await ask("POST big/purge")
    assert (await ask("GET big"))["messages"]["ready"] == 0
    delivered: set[str] = set()

    async def all_come() -> bool:
        messages = (await ask("POST late/receive", {"max": 32, "lease_ms": 5_000}))["messages"]
        delivered.update(message["id"] for message in messages)
        return len(delivered) >= late

    assert await comes_true(all_come), f"{late - len(delivered)} messages are lost"
    lab.say("after a restart of all nodes, acks and a purge work, and those messages are delivered")
    filler.cancel()
