"""Random bits flip in the files of all three nodes. A confirmed message must come unchanged, unless all three of its copies are hit."""

import asyncio
import contextlib
import json
import os
import random
import re
import runpy
import signal
import time
from argparse import Namespace
from bisect import bisect_right
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

from testkit import NDJSON, comes_true, noise_text
from users import NoAnswer

MOMENTS = ["stopped", "killed", "running"]
QUEUES, MESSAGES, AT_ONCE = ["alpha", "beta", "gamma", "delta"], 10_000, 500
# Chance seldom hits all three copies of a message, so these many are hit on purpose. As many keep one good copy.
AIMED = 3
NAME = re.compile(rb"<[a-z]+ \d+>")
reader = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[3] / "reader.py")))


class File(NamedTuple):
    path: Path
    used: int
    # The start, the end and the name of each message, if this is a queue's file.
    messages: list[tuple[int, int, str]]

    def message_at(self, place: int) -> str | None:
        index = bisect_right(self.messages, place, key=lambda message: message[0]) - 1
        return self.messages[index][2] if index >= 0 and place < self.messages[index][1] else None


def payload(name: str) -> str:
    """The messages of two queues are noise, and the others compress."""
    size = random.Random(name).randrange(20, 1_500)
    return name + (noise_text(size, name) if name[1:].startswith(tuple(QUEUES[:2])) else noise_text(40, name).ljust(size, "."))


def survey(path: Path) -> File:
    """A segment is used up to the end of its last record, and a spare in its header."""
    if path.suffix != ".seg":
        return File(path, path.stat().st_size, [])
    messages = []

    def note(record: Any) -> None:
        if "queue" in path.parts and (name := NAME.search(bytes(record.headers) + bytes(record.payload))):
            messages.append((record.position, record.position + record.length, name[0].decode()))

    with reader.Segment(str(path)) as segment:
        header = reader.read_header(segment)
        if not isinstance(header, reader.Header) or not header.in_use:
            return File(path, min(reader.SECTOR, segment.length), [])
        walk = reader.Walk(segment, header.key, header.generation)
        walk.run(note)
    return File(path, walk.position, messages)


def survey_all(host: Any) -> list[File]:
    files = []
    for path in sorted(Path(host.dir, "data").rglob("*")):
        with contextlib.suppress(FileNotFoundError):
            files += [survey(path)] if path.is_file() else []
    return files


def flip(lab: Any, host: Any, files: list[File], count: int, aimed: list[str]) -> set[str]:
    """Gives the messages that it has hit. The node must not write meanwhile, because the kernel writes whole pages back."""
    files = [file for file in files if file.path.exists()]
    places = [(file, random.randrange(file.used)) for file in random.choices(files, [file.used for file in files], k=count)]
    kinds = Counter(re.sub(r"^logs/|/?[^/]*\.seg|/\d[^/]*", "", str(file.path.relative_to(f"{host.dir}/data"))) for file, _ in places)
    lab.say(f"node {host.number}: {count} bits in {sum(file.used for file in files) >> 20} MiB of {len(files)} files: {dict(kinds)}")
    places += [(file, random.randrange(start, end)) for file in files for start, end, name in file.messages if name in aimed]
    with open(f"{host.dir}.bits", "w") as notes:
        for file, place in places:
            bit = 1 << random.randrange(8)
            print(file.path, place, bit, file.message_at(place), file=notes)
            with file.path.open("r+b") as opened:
                os.pwrite(opened.fileno(), bytes([os.pread(opened.fileno(), 1, place)[0] ^ bit]), place)
    for path in {file.path for file, _ in places}:
        with path.open("rb") as synced:
            os.fsync(synced.fileno())
    return {name for file, place in places if (name := file.message_at(place))}


async def publish(lab: Any) -> dict[tuple[str, str], str]:
    """Gives the name of each message, by its queue and id."""
    names: dict[tuple[str, str], str] = {}
    for queue in QUEUES:
        await lab.ask(f"PUT /api/v1/queue/{queue}", {"max_queue_depth": 0})
    for first in range(0, MESSAGES, AT_ONCE):
        for queue in QUEUES:
            batch = [f"<{queue} {number}>" for number in range(first, first + AT_ONCE)]
            lines = "".join(json.dumps({"payload": payload(name)}) + "\n" for name in batch).encode()
            answer = await lab.ask(f"POST /api/v1/queue/{queue}/messages", lines, headers=NDJSON)
            names |= {(queue, line["id"]): name for name, line in zip(batch, answer["results"], strict=True)}

    async def are_written() -> bool:
        return all([b"\nplimsoll_cluster_unwritten_bytes 0\n" in await lab.ask("GET /metrics", host=host) for host in lab.hosts])

    assert await comes_true(are_written)
    return names


async def drain(lab: Any, names: dict[tuple[str, str], str], waiting: set[str], dead: set[str], left: int) -> None:
    """Until only so many wait. It fails after a minute in which no message has come, and no record was repaired."""
    moved, refusals = time.monotonic(), {}

    async def note_repairs() -> None:
        nonlocal moved
        before = None
        while len(waiting) > left:
            counts = [Path(host.log).read_text().count("damaged records were repaired") for host in lab.hosts]
            moved, before = moved if counts == before else time.monotonic(), counts
            await asyncio.sleep(1)

    async def work(queue: str) -> None:
        nonlocal moved
        caller, path = lab.caller(), f"/api/v1/queue/{queue}"

        async def ask(line: str, body: object = b"") -> Any:
            with contextlib.suppress(NoAnswer):
                status, answer = await caller.ask(lab.hosts[0], line, body, patience=5)
                assert status in (200, 503, 504), answer
                if status != 200:
                    refusals[queue] = answer["message"]
                return answer
            return {}

        while len(waiting) > left:
            for host in lab.hosts:
                host.check_runs()
            assert time.monotonic() < moved + 60, f"{len(waiting)} never came, such as {min(waiting)}; the last refusals: {refusals}"
            if messages := (await ask(f"POST {path}/receive", {"max": 32, "lease_ms": 5_000})).get("messages"):
                for message in messages:
                    name = names[queue, message["id"]]
                    assert message["payload"] == payload(name), f"{name} has changed"
                    moved = time.monotonic() if name in waiting else moved
                    waiting.discard(name)
                await ask(f"POST {path}/ack", {"receipts": [message["receipt"] for message in messages]})
                continue
            for message in (await ask(f"GET {path}/dead?limit=1000")).get("dead", []):
                assert message["reason"] == "damaged", message
                dead.add(names[queue, message["id"]])
            waiting.difference_update(dead)
            await asyncio.sleep(0.05)

    await asyncio.gather(note_repairs(), *map(work, QUEUES))


async def bits(lab: Any, options: Namespace) -> None:
    lab.flags += ["--set", "cluster.stop_delay=0s"]
    for _ in range(3):
        await lab.add("1G")
    await lab.whole()
    names = await publish(lab)

    def end_all(how: signal.Signals) -> None:
        for host in lab.hosts:
            host.process.send_signal(how)
        for host in lab.hosts:
            host.process.wait()
            host.end()

    if options.when != "running":
        end_all(signal.SIGTERM if options.when == "stopped" else signal.SIGKILL)
    surveys, aimed, hits = [survey_all(host) for host in lab.hosts], random.sample(sorted(names.values()), 2 * AIMED), []
    for nth, (host, files) in enumerate(zip(lab.hosts, surveys, strict=True)):
        if host.process:
            host.process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, host.process.pid, os.WSTOPPED)
        hits.append(flip(lab, host, files, options.bits, aimed[:nth] + aimed[nth + 1 :]))
    for host in lab.hosts:
        host.process.send_signal(signal.SIGCONT) if host.process else host.start()

    waiting, dead = set(names.values()), set[str]()
    await drain(lab, names, waiting, dead, len(names) // 2)
    # Only a start reads the Raft logs, and the node's own logs.
    lab.say("half have come, and all nodes are killed")
    end_all(signal.SIGKILL)
    for host in lab.hosts:
        host.start()
    await drain(lab, names, waiting, dead, 0)
    copies = Counter(name for hit in hits for name in hit)
    by_copies = [sum(count == wanted for count in copies.values()) for wanted in (1, 2, 3)]
    lab.say(f"{len(names) - len(dead)} came unchanged, and {len(dead)} are dead; hit on one, two and three nodes: {by_copies}")
    assert all(copies[name] == len(lab.hosts) for name in dead), f"dead, with damaged copies: { {name: copies[name] for name in dead} }"
    for queue in QUEUES:
        assert (await lab.ask(f"GET /api/v1/queue/{queue}"))["balance"]["missing"] == 0
    await lab.whole()
