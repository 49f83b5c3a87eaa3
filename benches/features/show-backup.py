#!/usr/bin/env python3
"""Measures a backup: its speed beside a copy, its memory, and confirms with and without a limit.

Usage: benches/features/show-backup.py PROGRAM DIR [GIB [RATE...]]

The defaults are 2 GiB, and 5MiB and 20MiB a second. DIR needs four times that much space.
"""

import contextlib
import http.client
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from payloads import batch, noise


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
        payload, begun = noise(1024).encode(), time.monotonic()
        post(connection, "live", payload, "text/plain")
        times.append(time.monotonic() - begun)
    return sorted(times)[len(times) * 99 // 100] * 1000


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def timed(where: str, *line: str) -> float:
    """With nothing of the directory in the cache, as for a backlog that is larger than memory."""
    os.sync()
    for path in filter(Path.is_file, Path(where).rglob("*")):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    begun = time.monotonic()
    _, status, usage = os.wait4(os.spawnvp(os.P_NOWAIT, line[0], line), 0)
    took, busy = time.monotonic() - begun, usage.ru_utime + usage.ru_stime
    assert status == 0
    print(f"{Path(line[0]).name}: {took:.1f} s, busy for {busy:.1f} s, {usage.ru_maxrss >> 10} MiB", flush=True)
    return took


def speed(where: str, save: list[str]) -> float:
    """As a share of that of a copy of the same file, which is synced too."""
    file, copy = Path(where, "backup"), Path(where, "copy")
    saved = timed(where, *save)
    copied = timed(where, "dd", f"if={file}", f"of={copy}", "bs=1M", "conv=fsync", "status=none")
    file.unlink()
    copy.unlink()
    return copied / saved


def slowdown(url: str, save: list[str]) -> float:
    """Of the 99th percentile, in the first seconds of a backup."""
    os.sync()
    until = time.monotonic() + 4
    alone = p99_ms(url, lambda: time.monotonic() < until)
    with subprocess.Popen(save, stdout=subprocess.DEVNULL) as saving:
        until = time.monotonic() + 6
        beside = p99_ms(url, lambda: saving.poll() is None and time.monotonic() < until)
        assert not saving.poll()
        saving.terminate()
    print(f"p99: {alone:.2f} ms alone, {beside:.2f} ms beside a backup", flush=True)
    return beside / alone


def main(program: str, where: str, gib: float, rates: list[str]) -> None:
    data, file = f"{where}/data", f"{where}/backup"
    broker, url = start(program, data)
    try:
        connection = http.client.HTTPConnection(url.removeprefix("http://"))
        for queue in ("backlog", "live"):
            connection.request("PUT", f"/api/v1/queue/{queue}", '{"max_queue_depth":0,"max_bytes":0}')
            check(connection)
        for _ in range(int(gib * 1049)):
            post(connection, "backlog", batch(1000, 1024), "application/x-ndjson")
        broker.terminate()
        broker.wait()
        broker, url = start(program, data)
        save, before = [program, "backup", "save", file, "--url", url], peak_mib(broker.pid)
        print(f"SPEED: {statistics.median(speed(where, save) for _ in range(3)):.2f} of a copy")
        print(f"broker: {before} MiB before, {peak_mib(broker.pid)} MiB at most")
        for limit in [[], *(["--max-rate", rate] for rate in rates)]:
            factor = statistics.median(slowdown(url, save + limit) for _ in range(3))
            print(f"P99 with {' '.join(limit) or 'no limit'}: {factor:.1f} times as long")
    finally:
        broker.kill()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=sys.argv[2]) as scratch:
        main(sys.argv[1], scratch, float(sys.argv[3]) if sys.argv[3:] else 2, sys.argv[4:] or ["5MiB", "20MiB"])
