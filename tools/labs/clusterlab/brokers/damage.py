"""One file of one node is harmed while a second node lags. Every confirmed message must come when all that can start have started."""

import contextlib
import itertools
import json
import os
import random
import shutil
import subprocess
import time
from argparse import Namespace
from pathlib import Path
from typing import Any

from testkit import comes_true, noise_text
from users import NoAnswer

WAYS = ["flipped", "cut", "emptied", "removed", "rolled back"]
LINES = "Content-Type: application/x-ndjson\r\n"


def copy(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    # The files of a node that runs may come and go.
    subprocess.run(["cp", "-a", "--sparse=never", source, target], check=False, capture_output=True)


def harm(file: Path, way: str, earlier: Path) -> None:
    used = len(file.read_bytes().rstrip(b"\0"))
    place = random.randrange(8_192 if used > 8_192 else 0, max(used, 1))
    if way == "flipped":
        with file.open("r+b") as opened:
            os.pwrite(opened.fileno(), bytes([os.pread(opened.fileno(), 1, place)[0] ^ 1]), place)
    elif way in ("cut", "emptied"):
        os.truncate(file, place if way == "cut" else 0)
    elif way == "rolled back" and earlier.exists():
        shutil.copyfile(earlier, file)
    else:
        file.unlink()


def is_of_interest(file: Path) -> bool:
    """The queue is in shard 1, and the other shards are empty."""
    log = file.parent.name
    is_of_other_shard = "queue" not in file.parts and log[0].isdigit() and int(log.split("-")[0]) != 1
    return not is_of_other_shard


async def damage(lab: Any, options: Namespace) -> None:
    for _ in range(3):
        await lab.add("300M")
    await lab.whole()
    caller, (owner, lagging, follower) = lab.caller(), lab.hosts

    async def ask(host: Any, path: str, body: object, headers: str = "") -> Any:
        with contextlib.suppress(NoAnswer):
            return (await caller.ask(host, f"POST /api/v1/queue/jobs/{path}", body, headers, patience=2))[1]
        return {}

    async def publish(host: Any, kind: str) -> set[str]:
        names = [f"{kind} {number} {noise_text(5_000, f'{kind} {number}')}"[:5_000] for number in range(40)]
        answer = await ask(host, "messages", "".join(json.dumps({"payload": name}) + "\n" for name in names).encode(), LINES)
        return {name for name, line in zip(names, answer.get("results", []), strict=False) if line["status"] == 201}

    def data(host: Any, kept_as: str = "") -> Path:
        return Path(f"{host.dir}.{kept_as}" if kept_as else f"{host.dir}/data")

    async def are_written() -> bool:
        metrics = [(await lab.ask("GET /metrics", host=host)).decode() for host in lab.hosts if host.process]
        return all("\nplimsoll_cluster_unwritten_bytes 0\n" in text for text in metrics)

    await lab.ask("PUT /api/v1/queue/jobs", {"max_queue_depth": 0})
    confirmed = await publish(owner, "first")
    assert await comes_true(are_written)
    for host in lab.hosts:
        copy(data(host), data(host, "earlier"))
    lagging.end()
    confirmed |= await publish(owner, "second") | await publish(owner, "third")
    assert len(confirmed) == 120 and await comes_true(are_written)
    # A log's end is noted within a second.
    time.sleep(1.5)
    for host in lab.hosts:
        host.end()
    for host in lab.hosts:
        copy(data(host), data(host, "kept"))

    async def play(harmed: Any, name: Path, way: str) -> str:
        for host in lab.hosts:
            copy(data(host, "kept"), data(host))
        harm(data(harmed) / name, way, data(harmed, "earlier") / name)
        for host in (lagging, harmed):
            host.start()
        missing, until = set(confirmed), time.monotonic() + 4

        async def takes_more() -> bool:
            missing.update(await publish(lagging, "later"))
            return len(missing) > len(confirmed) or harmed.process.poll() is not None

        await comes_true(takes_more, until - time.monotonic())
        outcome = "serves" if len(missing) > len(confirmed) else "waits"
        (follower if harmed is owner else owner).start()

        async def all_come() -> bool:
            while messages := (await ask(lagging, "receive", {"max": 32, "lease_ms": 1_000})).get("messages"):
                missing.difference_update(message["payload"] for message in messages)
                await ask(lagging, "ack", {"receipts": [message["receipt"] for message in messages]})
            return not missing

        assert await comes_true(all_come, 60), f"{len(missing)} confirmed messages never came"
        if harmed.process.poll() is None:
            await lab.whole()
        else:
            outcome = "does not start: " + Path(harmed.log).read_text().splitlines()[-1][:150]
        for host in lab.hosts:
            host.end()
        return outcome

    files = [(host, file) for host in (owner, follower) for file in sorted(data(host, "kept").glob("logs/**/*.seg"))]
    cases = list(itertools.product([(host, file) for host, file in files if is_of_interest(file)], WAYS))
    random.shuffle(cases)
    end, count = time.monotonic() + options.seconds, 0
    for (host, file), way in itertools.takewhile(lambda _: time.monotonic() < end, cases):
        name, count = file.relative_to(data(host, "kept")), count + 1
        lab.say(f"node {host.number}, {name}, {way}")
        lab.say(f"    {await play(host, name, way)}")
    lab.say(f"all messages came in {count} of the {len(cases)} cases, and the others were not tried")
