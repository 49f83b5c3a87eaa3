"""A node leaves while the full disk of another lacks a backlog. It stays until that has space, and workers go on if it dies first."""

import asyncio
import contextlib
from argparse import Namespace
from typing import Any

from testkit import comes_true, noise_text
from users import NoAnswer

QUEUE = "/api/v1/queue/jobs"
COUNT = 40


async def leaving(lab: Any, _: Namespace) -> None:
    lab.flags = ["--set", "cluster.sync_after=3s"]
    stays, leaves, full = [await lab.add("300M") for _ in range(3)]
    await lab.whole()
    await lab.ask(f"PUT {QUEUE}", {"lease_ms": 5_000, "max_attempts": 0, "retry_delay_ms": 0})
    full.leave_free(1 << 20)
    await lab.until("a disk is full", lambda view: view["nodes"][2]["level"] == "reserve")
    waiting: set[str] = set()

    async def publish() -> bool:
        answer = await lab.ask(f"POST {QUEUE}/messages", noise_text(100_000).encode(), expected=(201, 429, 503))
        waiting.update([answer["id"]] if "id" in answer else [])
        return len(waiting) == COUNT

    async def work(left: int) -> bool:
        with contextlib.suppress(NoAnswer):
            got = await lab.ask(f"POST {QUEUE}/receive", {"max": 1}, expected=(200, 503, 504))
            for message in got.get("messages", []):
                await lab.ask(f"POST {QUEUE}/ack", {"receipts": [message["receipt"]]}, expected=(200, 503, 504))
                waiting.discard(message["id"])
        return len(waiting) <= left

    assert await comes_true(publish, 60), "publishes do not resume"
    await lab.ask("POST /api/v1/cluster/leave", {"node": leaves.number})
    await lab.until("its shards move", lambda view: all(shard["moving"] or len(shard["copies"]) == 2 for shard in view["shards"]))
    lab.lose(leaves)
    assert await comes_true(lambda: work(COUNT // 2), 60), "the full replica does not stand in"
    await asyncio.sleep(3)
    assert len((await lab.ask("GET /api/v1/cluster"))["nodes"]) == 3, "a node has left, and only one other has the backlog"
    lab.say("workers go on, and the node has not left yet")
    full.leave_free(200 << 20)
    await lab.until("the node has left", lambda view: len(view["nodes"]) == 2, stays)
    assert await comes_true(lambda: work(0), 60), f"{len(waiting)} messages are lost"
    lab.say("with space it has left, and all messages are delivered")
