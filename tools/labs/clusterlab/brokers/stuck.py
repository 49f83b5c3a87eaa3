"""Queues that have worked keep one dead message, or none. A node whose disk runs short gets their files back, whoever leads them."""

import json
from argparse import Namespace
from contextlib import suppress
from pathlib import Path
from typing import Any

from testkit import NDJSON, comes_true, noise_text

QUEUES = 24
TINY = 64 << 10


def batch() -> bytes:
    return "".join(json.dumps({"payload": noise_text(4_000)}) + "\n" for _ in range(100)).encode()


def queue_bytes(host: Any) -> int:
    while True:
        with suppress(FileNotFoundError):
            return sum(file.stat().st_size for file in Path(host.dir).glob("**/logs/**/queue/**/*.seg"))


async def stuck_messages(lab: Any, _: Namespace) -> None:
    for _node in range(3):
        await lab.add("400M")
    await lab.whole()
    queues, short = [f"/api/v1/queue/q{nth}" for nth in range(QUEUES)], lab.hosts[2]
    for queue in queues:
        await lab.ask(f"PUT {queue}", {})
        for _batch in range(7):
            await lab.ask(f"POST {queue}/messages", batch(), headers=NDJSON)

    async def are_written() -> bool:
        return all(queue_bytes(host) > QUEUES * 7 * len(batch()) for host in lab.hosts)

    assert await comes_true(are_written, 60), "the replicas do not write their messages"
    for nth, queue in enumerate(queues):
        if nth % 2:
            await lab.ask(f"POST {queue}/messages", b"last")
        while messages := (await lab.ask(f"POST {queue}/receive", {"max": 32}))["messages"]:
            if len(messages[-1].get("payload") or "") < 4_000:
                await lab.ask(f"POST {queue}/reject", {"receipt": messages.pop()["receipt"]})
            if messages:
                await lab.ask(f"POST {queue}/ack", {"receipts": [message["receipt"] for message in messages]})
    lab.say(f"the queues take {queue_bytes(short) >> 10} KiB")

    async def fits() -> bool:
        # Level soft, however much the node gives back.
        with suppress(OSError):
            short.leave_free(100 << 20)
        return queue_bytes(short) <= QUEUES * 2 * TINY

    assert await comes_true(fits, 90), f"the queues still take {queue_bytes(short) >> 10} KiB"
    lab.say(f"the queues take {queue_bytes(short) >> 10} KiB")
    lab.lose(lab.hosts[0])
    await lab.until("the others lead", lambda view: all(shard["owner"] not in (None, 1) for shard in view["shards"]))
    for queue in queues[1::2]:
        assert len((await lab.ask(f"GET {queue}/dead"))["dead"]) == 1, queue
