"""Workers give a large backlog back for later, on disks that are held at 0 bytes and through a kill. Then they acknowledge all of it."""

import asyncio
import json
import os
import time
from argparse import Namespace
from typing import Any

from full_disks import LINES, hold_full
from testkit import comes_true

QUEUES = ["jobs", "mails", "hooks"]
PATIENCE = 60


async def retries(lab: Any, options: Namespace) -> None:
    lab.flags, lab.file_system, lab.is_alone = ["--set", "broker.receive_max=128"], options.fs, options.nodes == 1
    for _ in range(options.nodes):
        await lab.add(options.disk)
    if not lab.is_alone:
        await lab.whole()

    async def ask(line: str, body: object = b"", headers: str = "") -> Any:
        """Only a failover excuses a refusal."""
        (method, path), until = line.split(), time.monotonic() + (0 if lab.is_alone else PATIENCE)
        while True:
            allowed = (200, 201, 503, 504) if time.monotonic() < until else (200, 201)
            answer = await lab.ask(f"{method} /api/v1/queue/{path}", body, headers=headers, expected=allowed)
            if "code" not in answer:
                return answer
            assert "reserve" not in answer["message"], answer
            await asyncio.sleep(0.05)

    async def reserves() -> list[tuple[int, int]]:
        nodes = [(await lab.ask("GET /api/v1/node", host=host))["data"][0] for host in lab.hosts]
        return [(node["reserve_held_bytes"], node["reserve_target_bytes"]) for node in nodes]

    async def are_settled() -> bool:
        before = await reserves()
        await asyncio.sleep(1.5)
        return before == await reserves() and all(held == target for held, target in before)

    async def settle(queue: str, verb: str, count: int, **more: object) -> None:
        """Counts deliveries, but for acks each message once."""
        done: set[str] = set()
        last = time.monotonic()
        while len(done) < count:
            got = await ask(f"POST {queue}/receive", {"max": 128, "wait_ms": 500, "lease_ms": 20_000})
            assert got.get("why") != "storage" and time.monotonic() < last + PATIENCE, f"{queue} stops after {len(done)}: {got}"
            if messages := got["messages"]:
                await ask(f"POST {queue}/{verb}", {"receipts": [message["receipt"] for message in messages], **more})
                done.update(message["id" if verb == "ack" else "receipt"] for message in messages)
                last = time.monotonic()

    async def nack_half() -> None:
        count = options.nacks // 2 // len(QUEUES) + 1
        await asyncio.gather(*(settle(queue, "nack", count, delay_ms=5_000, error="the API is down".ljust(200, ".")) for queue in QUEUES))
        lab.say(f"{count * len(QUEUES)} nacks; reserves, held and wanted: {await reserves()}")

    thousands = options.jobs // len(QUEUES) // 1_000
    for queue in QUEUES:
        await ask(f"PUT {queue}", {"max_queue_depth": 0, "max_attempts": 0})
        for _ in range(thousands):
            lines = "".join(json.dumps({"payload": "x", "idempotency_key": os.urandom(16).hex()}) + "\n" for _ in range(1_000))
            results = (await ask(f"POST {queue}/messages", lines.encode(), LINES))["results"]
            assert {result["status"] for result in results} <= {200, 201}, results[0]
    assert await comes_true(are_settled), "the reserves are not whole"
    filler = asyncio.create_task(hold_full(lab))
    await nack_half()
    for host in lab.hosts:
        host.end()
    for host in lab.hosts:
        host.start()
    for host in lab.hosts:
        await lab.until("it serves again", lambda view: not view["trouble"], host)
    await nack_half()
    await asyncio.gather(*(settle(queue, "ack", thousands * 1_000) for queue in QUEUES))
    for queue in QUEUES:
        await ask(f"POST {queue}/purge")
    lab.say(f"all {thousands * 1_000 * len(QUEUES)} jobs are acknowledged")
    filler.cancel()
