#!/usr/bin/env python3
"""Measures a search through messages of 1 KiB beside `plimsoll verify`, and the queue's throughput with and without a search.

Usage: benches/features/show-search.py PROGRAM DIR [MESSAGES]    (a million by default; DIR needs 1.2 KiB for each)
"""

import http.client
import json
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any

from payloads import noise

ROUNDS = 5
SECONDS = 3
NEEDLE = "order 4711"


def ask(connection: http.client.HTTPConnection, method: str, below: str, body: str = "", media: str = "application/json") -> Any:
    connection.request(method, f"/api/v1/queue/jobs{below}", body, {"Content-Type": media})
    response = connection.getresponse()
    said = response.read()
    assert response.status in (200, 201), said[:300]
    return json.loads(said)


def publish(connection: http.client.HTTPConnection, lines: list[str]) -> None:
    ask(connection, "POST", "/messages", "\n".join(lines), "application/x-ndjson")


def line(text: str = "", priority: int = 4) -> str:
    payload = text + noise(1024 - len(text))
    return json.dumps({"payload": payload, "headers": {"shop": "7"}, "correlation_id": "c", "priority": priority})


def run(*command: str) -> bytes:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout


def seconds(work: Callable[[], object]) -> float:
    begun = time.monotonic()
    work()
    return time.monotonic() - begun


def throughput(connection: http.client.HTTPConnection) -> float:
    """Messages a second that one client publishes, receives and acknowledges. Their priority lets them pass the backlog."""
    done, begun = 0, time.monotonic()
    while time.monotonic() < begun + SECONDS:
        publish(connection, [line(priority=9) for _ in range(32)])
        messages = ask(connection, "POST", "/receive", '{"max":32,"wait_ms":1000}')["messages"]
        ask(connection, "POST", "/ack", json.dumps({"receipts": [one["receipt"] for one in messages]}))
        done += len(messages)
    return done / (time.monotonic() - begun)


def measure(program: str, data: str, url: str, count: int) -> None:
    connection = http.client.HTTPConnection(url.removeprefix("http://"))
    ask(connection, "PUT", "", '{"max_queue_depth":0,"max_bytes":0}')
    for done in range(0, count - 1, 1000):
        publish(connection, [line() for _ in range(min(1000, count - 1 - done))])
    publish(connection, [line(NEEDLE)])

    def search() -> int:
        found = json.loads(run(program, "queue", "search", "jobs", NEEDLE, "--json", "--url", url))
        assert [one["id"] for one in found["messages"]] == [str(count)], found
        return int(found["scanned"])

    def verify() -> None:
        run(program, "verify", data)

    # This also fills the page cache for both.
    verify()
    assert search() == count
    rounds = [(seconds(verify), seconds(search)) for _ in range(ROUNDS)]
    verified, searched = (statistics.median(times) for times in zip(*rounds, strict=True))
    print(f"{count:,} messages: verify {verified:.3f} s, search {searched:.3f} s, ratio {searched / verified:.2f}", flush=True)

    def search_on() -> None:
        while not stop.is_set():
            search()

    connection.close()
    alone, stop = throughput(connection), threading.Event()
    searcher = threading.Thread(target=search_on)
    searcher.start()
    try:
        beside = throughput(connection)
    finally:
        stop.set()
        searcher.join()
    print(f"the queue: {alone:,.0f} messages a second alone, {beside:,.0f} beside searches without a pause")


def main(program: str, data: str, count: int) -> None:
    command = [program, "serve", "--data", data, "--listen", "127.0.0.1:0", "--log-level", "off"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as broker:
        try:
            assert broker.stdout
            measure(program, data, broker.stdout.readline().split()[-1], count)
        finally:
            broker.kill()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=sys.argv[2]) as scratch:
        main(sys.argv[1], f"{scratch}/data", int(sys.argv[3]) if sys.argv[3:] else 1_000_000)
