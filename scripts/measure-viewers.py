#!/usr/bin/env python3
"""Measures what viewers of the dashboard cost the broker. Needs wrk.

    scripts/measure-viewers.py target/release/plimsoll [--viewers 200] [--queues 100] [--rounds 9] [--seconds 4]

Each viewer does what the overview's script does: it keeps a WebSocket for levels, and refreshes every 2 s. Turns with and without
viewers alternate, first on an idle broker and then beside one publisher. This program runs on the same processors as the broker.
"""

import argparse
import asyncio
import json
import os
import re
import statistics
import subprocess
import tempfile
import time

HANDSHAKE = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"


class Connection:
    @classmethod
    async def open(cls, port):
        self = cls()
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", port)
        return self

    async def ask(self, line, body="", headers=""):
        self.writer.write(f"{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n{headers}\r\n{body}".encode())
        head = await self.reader.readuntil(b"\r\n\r\n")
        assert int(head[9:12]) < 300, head
        length = re.search(rb"content-length: (\d+)", head)
        return await self.reader.readexactly(int(length[1]) if length else 0)


async def view(port, phase, is_watching, refreshes):
    page, socket = await Connection.open(port), await Connection.open(port)
    await socket.ask("GET /ws/events?kinds=level", headers=HANDSHAKE)
    while True:
        await asyncio.sleep(2 - (time.monotonic() - phase) % 2)
        if is_watching.is_set():
            await page.ask("GET /ui/?live")
            refreshes[0] += 1


def processor_seconds(pid):
    """Of all threads, also those that have ended: clock_getcpuclockid(3)."""
    return time.clock_gettime((~pid << 3) | 2)


def summary(values):
    low, middle, high = statistics.quantiles(values, n=4)
    return f"{middle:.3f} ({low:.3f} to {high:.3f})"


async def measure(options, broker, port, scratch):
    admin = await Connection.open(port)
    for nth in range(options.queues):
        await admin.ask(f"PUT /api/v1/queue/q{nth}", '{"max_queue_depth":0}')
        await admin.ask(f"POST /api/v1/queue/q{nth}/messages", "x")
    script = os.path.join(scratch, "publish.lua")
    with open(script, "w") as file:
        file.write('wrk.method = "POST"\nwrk.body = string.rep("x", 1024)\n')
    is_watching, refreshes = asyncio.Event(), [0]
    viewers = [asyncio.create_task(view(port, 2 * nth / options.viewers, is_watching, refreshes)) for nth in range(options.viewers)]

    async def idle():
        before = processor_seconds(broker.pid)
        await asyncio.sleep(options.seconds)
        return (processor_seconds(broker.pid) - before) / options.seconds

    async def publish():
        url = f"http://127.0.0.1:{port}/api/v1/queue/q0/messages"
        wrk = await asyncio.create_subprocess_exec("wrk", "-t1", "-c1", f"-d{options.seconds}s", "--latency", "-s", script, url, stdout=subprocess.PIPE)
        said = (await wrk.communicate())[0].decode()
        assert "Non-2xx" not in said, said
        number, unit = re.search(r"50%\s+([\d.]+)(us|ms|s)", said).groups()
        return float(re.search(r"Requests/sec:\s+([\d.]+)", said)[1]), float(number) * {"us": 1, "ms": 1e3, "s": 1e6}[unit]

    async def turns(turn):
        """Pairs of results, without viewers and with them. Which comes first alternates."""
        pairs = []
        for round in range(options.rounds):
            pair = {}
            for watching in (round % 2 == 0, round % 2 == 1):
                is_watching.set() if watching else is_watching.clear()
                pair[watching] = await turn()
            pairs.append((pair[False], pair[True]))
        return pairs

    is_watching.set()
    await asyncio.sleep(4)
    refreshes[0] = 0
    pairs = await turns(idle)
    print(f"{options.viewers} viewers, {options.queues} queues, {refreshes[0] / options.rounds / options.seconds:.0f} refreshes a second")
    print("share of a core that viewers add:", summary([watched - alone for alone, watched in pairs]))
    pairs = await turns(publish)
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
    with tempfile.TemporaryDirectory() as scratch:
        command = [options.program, "serve", "--json", "--data", f"{scratch}/data", "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as broker:
            try:
                port = int(json.loads(broker.stdout.readline())["url"].rsplit(":", 1)[1])
                asyncio.run(measure(options, broker, port, scratch))
            finally:
                broker.terminate()


main()
