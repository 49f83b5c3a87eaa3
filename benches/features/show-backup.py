#!/usr/bin/env python3
"""Measures a backup: its speed beside `plimsoll verify`, its memory, and confirms meanwhile.

Usage: benches/features/show-backup.py PROGRAM DIR [GIB]    (DIR needs three times that much space)
"""

import http.client
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path


def start(program: str, data: str) -> tuple[subprocess.Popen[str], str]:
    line = [program, "serve", "--data", data, "--listen", "127.0.0.1:0", "--log-level", "off"]
    broker = subprocess.Popen(line, stdout=subprocess.PIPE, text=True)
    assert broker.stdout
    return broker, broker.stdout.readline().split()[-1]


def check(connection: http.client.HTTPConnection) -> None:
    response = connection.getresponse()
    said = response.read()
    assert response.status < 300, said[:300]


def post(connection: http.client.HTTPConnection, queue: str, body: bytes, media: str) -> None:
    connection.request("POST", f"/api/v1/queue/{queue}/messages", body, {"Content-Type": media})
    check(connection)


def p99_ms(url: str, goes_on: Callable[[], bool]) -> float:
    """Of one publisher that waits for each confirm."""
    connection, times = http.client.HTTPConnection(url.removeprefix("http://")), []
    while goes_on():
        begun = time.monotonic()
        post(connection, "live", b"x" * 1024, "text/plain")
        times.append(time.monotonic() - begun)
    return sorted(times)[len(times) * 99 // 100] * 1000


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def timed(*line: str) -> None:
    begun = time.monotonic()
    _, status, usage = os.wait4(os.spawnv(os.P_NOWAIT, line[0], line), 0)
    assert status == 0
    print(f"{line[1:3]}: {time.monotonic() - begun:.1f} s, {usage.ru_maxrss >> 10} MiB", flush=True)


def main(program: str, where: str, gib: float) -> None:
    data, file = f"{where}/data", f"{where}/backup"
    broker, url = start(program, data)
    try:
        connection = http.client.HTTPConnection(url.removeprefix("http://"))
        for queue in ("backlog", "live"):
            connection.request("PUT", f"/api/v1/queue/{queue}", '{"max_queue_depth":0,"max_bytes":0}')
            check(connection)
        batch = (b'{"payload":"' + b"x" * 1024 + b'"}\n') * 1000
        for _ in range(int(gib * 1049)):
            post(connection, "backlog", batch, "application/x-ndjson")
        broker.terminate()
        broker.wait()
        timed(program, "verify", data)
        broker, url = start(program, data)
        until = time.monotonic() + 8
        print(f"p99 alone: {p99_ms(url, lambda: time.monotonic() < until):.2f} ms")
        before = peak_mib(broker.pid)
        timed(program, "backup", "save", file, "--url", url)
        print(f"broker: {before} MiB before, {peak_mib(broker.pid)} MiB at most")
        save = subprocess.Popen([program, "backup", "save", file, "--url", url])
        print(f"p99 beside a backup: {p99_ms(url, lambda: save.poll() is None):.2f} ms")
    finally:
        broker.kill()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=sys.argv[2]) as scratch:
        main(sys.argv[1], scratch, float(sys.argv[3]) if sys.argv[3:] else 10)
