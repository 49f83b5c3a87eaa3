#!/usr/bin/env python3
"""Measures what viewers of the dashboard cost the broker. Needs wrk.

    benches/features/measure-viewers.py target/release/plimsoll [--viewers 200] [--queues 100] [--rounds 9] [--seconds 4]

Each viewer does what the overview's script does: it keeps a WebSocket for levels, and refreshes every 2 s. Turns with and without
viewers alternate, first on an idle broker and then beside one publisher. This program runs on the same processors as the broker.
"""

import argparse
import asyncio
import re
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import AsyncConnection, Broker, summary, turns

HANDSHAKE = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"


async def view(url, phase, is_watching, refreshes):
    page, socket = AsyncConnection(url), AsyncConnection(url)
    await page.open()
    (await socket.send("GET /ws/events?kinds=level", headers=HANDSHAKE)).expect_success()
    while True:
        await asyncio.sleep(2 - (time.monotonic() - phase) % 2)
        if is_watching.is_set():
            (await page.send("GET /ui/?live")).expect_success()
            refreshes[0] += 1


async def measure(options, broker):
    for nth in range(options.queues):
        broker.ask("PUT", f"queue/q{nth}", max_queue_depth=0)
        broker.send(f"POST /api/v1/queue/q{nth}/messages", b"x").expect_success()
    script = broker.directory / "publish.lua"
    script.write_text('local noise = io.open("/dev/urandom")\nfunction request() return wrk.format("POST", nil, nil, noise:read(1024)) end\n')
    is_watching, refreshes = asyncio.Event(), [0]
    viewers = [asyncio.create_task(view(broker.url, 2 * nth / options.viewers, is_watching, refreshes)) for nth in range(options.viewers)]

    async def idle(has_viewers):
        is_watching.set() if has_viewers else is_watching.clear()
        before = broker.program.processor_seconds()
        await asyncio.sleep(options.seconds)
        return (broker.program.processor_seconds() - before) / options.seconds

    async def publish(has_viewers):
        is_watching.set() if has_viewers else is_watching.clear()
        url = f"{broker.url}/api/v1/queue/q0/messages"
        wrk = await asyncio.create_subprocess_exec("wrk", "-t1", "-c1", f"-d{options.seconds}s", "--latency", "-s", script, url, stdout=subprocess.PIPE)
        said = (await wrk.communicate())[0].decode()
        assert "Non-2xx" not in said, said
        number, unit = re.search(r"50%\s+([\d.]+)(us|ms|s)", said).groups()
        return float(re.search(r"Requests/sec:\s+([\d.]+)", said)[1]), float(number) * {"us": 1, "ms": 1e3, "s": 1e6}[unit]

    is_watching.set()
    await asyncio.sleep(4)
    refreshes[0] = 0
    pairs = await turns(options.rounds, idle)
    print(f"{options.viewers} viewers, {options.queues} queues, {refreshes[0] / options.rounds / options.seconds:.0f} refreshes a second")
    print("share of a core that viewers add:", summary([watched - alone for alone, watched in pairs]))
    pairs = await turns(options.rounds, publish)
    print("publishes a second, ratio to without viewers:", summary([watched[0] / alone[0] for alone, watched in pairs]))
    print("median time of a confirm, the same:", summary([watched[1] / alone[1] for alone, watched in pairs]))
    for viewer in viewers:
        assert not viewer.done(), viewer.exception()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    for name, default in (("viewers", 200), ("queues", 100), ("rounds", 9), ("seconds", 4)):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    with closing(Broker(options.program)) as broker:
        asyncio.run(measure(options, broker))


main()
