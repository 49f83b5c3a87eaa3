#!/usr/bin/env python3
"""Counts the instructions and allocations that builds of a broker spend on a message. Needs valgrind.

    benches/features/count-instructions.py OLD NEW            compares builds
    benches/features/count-instructions.py --check PROGRAM    fails if a count is a tenth above benches/budget.json
    benches/features/count-instructions.py --write PROGRAM    renews that file

Rare work, such as a snapshot, can fall into a row. So --check and --write take each count as the median of three runs.

64 connections each send one request at a time. Messages have 1 KiB that does not compress, an idempotency key, and in the named rows
one of 20 job names. The rows of AMQP have Celery's tasks of 20 names, which do compress. There, "consume" is an ack and the
delivery that it makes room for.
The counts hardly depend on the machine's speed: the broker is suspended until all 64 requests are sent, and its periodic work is left out,
like the kernel's. TMPDIR picks the disk. With KEEP=DIRECTORY, the profiles stay there for callgrind_annotate.
"""

import itertools
import json
import os
import platform
import re
import shutil
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tools/testkit/python"))
from celery_client import CeleryClient
from payloads import noise
from testkit import CONTENT_LENGTH, Broker

BUDGET = ROOT / "benches/budget.json"
TOLERANCE = 1.1
SKIPPED = 77
CONNECTIONS = 64
LEASE_MS = 600_000
# Under valgrind on a busy machine, a connection waits long for its turn.
TIMEOUTS = [f"--set=http.{name}_timeout=1h" for name in ("header", "idle")]
# Whether all requests take binary connections; the queues; the messages of a request; the requests of each connection; the job names.
WORKLOADS = [(False, 1, 1, 12, 0), (True, 1, 1, 12, 0), (False, 64, 1, 12, 0), (True, 64, 1, 12, 0), (True, 1, 32, 2, 0)]
WORKLOADS += [(True, 1, 1, 12, 20), (True, 1, 32, 2, 20)]
# The tasks that a connection of AMQP sends at once; how often it does.
WORKLOADS += [(1, 12), (32, 2)]
BINARY = {"messages": 1, "ack": 2}
STREAM = 3
FRAMES = "application/vnd.plimsoll.frames"
PERIODIC = ["Owner>::tick", "::take_turn", "::sample_memory"]
# A tick starts these on other threads: it saves idempotency keys, and reads a log for expired messages. Deliveries do not use this reader.
PERIODIC += ["::dedup_log::write", "DedupIndex::carried", "logs::reader::Reader::next"]
CALLS = re.compile(r"^cfn=__rustc::__rust_(?:alloc|alloc_zeroed|realloc)\ncalls=(\d+)", re.M)
KEYS = itertools.count()
PROFILES = itertools.count(1)

Counts = dict[str, tuple[int, int]]


class Client:
    """A connection on which sending and reading are apart. A build without binary connections is asked over HTTP."""

    def __init__(self, url: str, wants_binary: bool) -> None:
        self.socket = socket.create_connection(("127.0.0.1", urlsplit(url).port), 120)
        self.file, self.is_binary, self.has_numbers = self.socket.makefile("rb"), False, False
        if wants_binary:
            self.socket.sendall(b"GET /api/v1/connection HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: plimsoll\r\n\r\n")
            status, _ = self.read_http()
            self.is_binary, self.has_numbers = status == 101, b"plimsoll-numbered-requests" in self.head

    def send(self, route: str, body: bytes) -> None:
        if self.is_binary:
            head = struct.pack("<II", BINARY[route], len(body))
        else:
            media = FRAMES if route == "messages" else "application/json"
            headers = f"Host: localhost\r\nAccept: {FRAMES}\r\nContent-Type: {media}\r\nContent-Length: {len(body)}\r\n"
            head = f"POST /api/v1/{route} HTTP/1.1\r\n{headers}\r\n".encode()
        self.socket.sendall(head + body)

    def wait(self) -> None:
        if not self.file.peek(1):
            raise ConnectionResetError("the broker closed a connection")

    def read_http(self) -> tuple[int, bytes]:
        self.wait()
        self.head = head = b"".join(itertools.takewhile(bytes.strip, self.file))
        length = CONTENT_LENGTH.search(head)
        return int(head[9:12]), self.file.read(int(length[1]) if length else 0)

    def read(self) -> Any:
        if self.is_binary:
            self.wait()
            status, length = struct.unpack("<II", self.file.read(8))
            body = self.file.read(length)
        else:
            status, body = self.read_http()
        response = json.loads(body)
        assert status == response.get("status", status) == 200, response
        return response


class Worker:
    """A stream and its acks. They share a binary connection if the build can do that."""

    def __init__(self, url: str, queue: str, credit: int) -> None:
        self.acks, self.frames = Client(url, True), b""
        self.stream, ask = self.acks if self.acks.has_numbers else Client(url, False), {"credit": credit, "lease_ms": LEASE_MS}
        if self.stream is self.acks:
            self.send_numbered(STREAM, json.dumps({"queue": queue, **ask}).encode())
        else:
            self.stream.send(f"queue/{queue}/stream", json.dumps(ask).encode())
            self.stream.read_http()

    def send_numbered(self, kind: int, body: bytes) -> None:
        """The kind serves as the number too."""
        self.acks.socket.sendall(struct.pack("<HHI", kind, kind, len(body)) + body)

    def send(self, route: str, body: bytes) -> None:
        if self.stream is self.acks:
            self.send_numbered(BINARY[route], body)
        else:
            self.acks.send(route, body)

    def read(self) -> Any:
        if self.stream is not self.acks:
            return self.acks.read()
        while self.read_more() == STREAM:
            pass

    def read_more(self) -> int:
        self.stream.wait()
        file = self.stream.file
        if self.stream is not self.acks:
            self.frames += file.read(int(file.readline(), 16) + 2)[:-2]
            return STREAM
        status, number, length = struct.unpack("<HHI", file.read(8))
        body = file.read(length)
        assert status == (206 if number == STREAM else 200), body
        self.frames += body if number == STREAM else b""
        return int(number)

    def take(self, length: int) -> bytes:
        while len(self.frames) < length:
            self.read_more()
        taken, self.frames = self.frames[:length], self.frames[length:]
        return taken

    def receipt(self) -> str:
        while True:
            line, _ = map(self.take, struct.unpack("<II", self.take(8)))
            if receipt := json.loads(line).get("receipt"):
                return str(receipt)


def acks(queues: list[str], receipts: list[list[str]]) -> list[tuple[str, bytes]]:
    pairs = zip(queues, receipts, strict=True)
    return [("ack", json.dumps({"queues": [{"queue": queue, "receipts": some}]}).encode()) for queue, some in pairs]


def frames(queue: str, count: int, job_names: int) -> bytes:
    def encode(key: int) -> bytes:
        job = {"headers": {"job": f"shop.tasks.job_{key % job_names}"}} if job_names else {}
        return json.dumps({"queue": queue, "idempotency_key": f"{key:032x}", **job}).encode()

    lines = map(encode, itertools.islice(KEYS, count))
    return b"".join(struct.pack("<II", len(line), 1024) + line + noise(1024).encode() for line in lines)


class Counter:
    def __init__(self, broker: Broker, scratch: str) -> None:
        self.broker, self.scratch, self.pid = broker, scratch, broker.program.process.pid
        self.job_names = 0

    def together(self, clients: list[Any], requests: list[tuple[str, Any]]) -> list[Any]:
        self.broker.program.pause()
        for client, request in zip(clients, requests, strict=True):
            client.send(*request)
        self.broker.program.resume()
        return [client.read() for client in clients]

    def since_last_time(self, row: str, messages: int) -> Counts:
        subprocess.run(["vgdb", f"--vgdb-prefix={self.scratch}/pipe", f"--pid={self.pid}", "dump"], check=True, capture_output=True)
        newest = max(Path(self.scratch).glob("out.*"), key=lambda file: int(file.suffix[1:]))
        if "KEEP" in os.environ:
            shutil.copy(newest, Path(os.environ["KEEP"], f"{next(PROFILES)}-{row}"))
        profile = newest.read_text()
        instructions, allocations = int(profile.rpartition("totals: ")[2]), sum(map(int, CALLS.findall(profile)))
        return {row: (round(instructions / messages), round(allocations / messages))}

    def publish(self, senders: list[Client], names: list[str], size: int, rounds: int) -> None:
        for _ in range(rounds):
            self.together(senders, [("messages", frames(name, size, self.job_names)) for name in names])

    def by_receives(self, senders: list[Client], names: list[str], size: int, rounds: int) -> Counts:
        messages, receivers = rounds * size * CONNECTIONS, [Client(self.broker.url, False) for _ in names]
        ask, requests = json.dumps({"max": size, "wait_ms": 60_000, "lease_ms": LEASE_MS}).encode(), []
        self.together(receivers, [(f"queue/{name}/receive", b"{}") for name in names])
        self.since_last_time("start", 1)
        self.publish(senders, names, size, rounds)
        counts = self.since_last_time("publish", messages)
        for _ in range(rounds):
            received = self.together(receivers, [(f"queue/{name}/receive", ask) for name in names])
            assert all(len(one["messages"]) == size for one in received)
            requests.append(acks(names, [[message["receipt"] for message in one["messages"]] for one in received]))
        counts |= self.since_last_time("receive", messages)
        for some in requests:
            self.together(senders, some)
        return counts | self.since_last_time("ack", messages)

    def by_streams(self, senders: list[Client], names: list[str], size: int, rounds: int) -> tuple[int, int]:
        """An ack, and the delivery that it makes room for."""
        workers = [Worker(self.broker.url, name, size) for name in names]
        self.publish(senders, names, size, rounds + 1)
        receipts = [[worker.receipt() for _ in range(size)] for worker in workers]
        self.since_last_time("start", 1)
        for _ in range(rounds):
            self.together(workers, acks(names, receipts))
            receipts = [[worker.receipt() for _ in range(size)] for worker in workers]
        return self.since_last_time("stream", rounds * size * CONNECTIONS)["stream"]

    def keep_waiting(self, queues: list[str]) -> list[Client]:
        """A queue that nobody has asked for 2 s drops its messages from memory, and under valgrind a round can take that long.

        So each gets a consumer that holds its one allowed message, and waits for another.
        """
        clients = [Client(self.broker.url, False) for _ in queues]
        ask = json.dumps({"consumer": "busy", "concurrency": 1, "wait_ms": 60_000, "lease_ms": LEASE_MS}).encode()
        receives = [(f"queue/{name}/receive", ask) for name in queues]
        self.publish(clients, queues, 1, 1)
        self.together(clients, receives)
        for client, receive in zip(clients, receives, strict=True):
            client.send(*receive)
        return clients

    def amqp_rows(self, port: int, size: int, rounds: int) -> Counts:
        self.broker.ask("PUT", "queue/celery", max_queue_depth=0)
        clients, counts = [CeleryClient(port, "celery") for _ in range(CONNECTIONS)], Counts()
        for row, verb in (("publish", "publish"), ("consume", "ack")):
            # The first round makes the queue's log, and lets buffers grow.
            for done in range(rounds + 1):
                self.together(clients, [(verb, size)] * CONNECTIONS)
                if done == 0:
                    self.since_last_time("start", 1)
            counts |= self.since_last_time(row, rounds * size * CONNECTIONS)
            if verb == "publish":
                self.together(clients, [(verb, 2 * size)] * CONNECTIONS)
                for client in clients:
                    client.consume(size)
                    client.read()
        return {f"1 queue, {size} at once, AMQP: {row}": values for row, values in counts.items()}

    def rows(self, is_binary: bool, queues: int, size: int, rounds: int, job_names: int) -> Counts:
        self.job_names = job_names
        names = [f"{'n' if job_names else 'q'}-{is_binary}-{queues}-{size}-{nth % queues}" for nth in range(CONNECTIONS)]
        for name in sorted(set(names)):
            self.broker.ask("PUT", f"queue/{name}", max_queue_depth=0)
        senders = [Client(self.broker.url, is_binary) for _ in names]
        waiting = self.keep_waiting(sorted(set(names)))
        # This makes the queues' logs, and lets buffers grow.
        self.by_receives(senders, names, size, 2)
        counts = self.by_receives(senders, names, size, rounds)
        if is_binary:
            both, ack = self.by_streams(senders, names, size, rounds), counts["ack"]
            counts = {"publish": counts["publish"], "stream": (both[0] - ack[0], both[1] - ack[1]), "ack": ack}
        for client in waiting:
            client.socket.shutdown(socket.SHUT_RDWR)
        way = f"{queues} queue{'s' * (queues > 1)}, {size} a request, {'binary' if is_binary else 'HTTP'}{', named' * (job_names > 0)}"
        return {f"{way}: {row}": values for row, values in counts.items()}


def count(program: str) -> Counts:
    symbols = subprocess.run(["nm", "--demangle", program], check=True, capture_output=True, text=True).stdout
    if inlined := [name for name in PERIODIC if name not in symbols]:
        sys.exit(f"periodic work would be counted, because the program has no function {inlined[0]}")
    return {row: values for workload in WORKLOADS for row, values in count_workload(program, workload).items()}


def count_workload(program: str, workload: tuple[int, ...]) -> Counts:
    """On a new broker. A shared one would move the messages of all workloads to their queues' logs, in whichever row filled its file."""
    with tempfile.TemporaryDirectory() as scratch:
        options = ["--tool=callgrind", "--compress-strings=no", f"--vgdb-prefix={scratch}/pipe", f"--callgrind-out-file={scratch}/out"]
        # Counting begins switched on, so these switch it off.
        periodic = [*(f"--toggle-collect=*{name}" for name in PERIODIC), "--collect-atstart=yes"]
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        flags = ["--log-level", "off", "--threads", "1", "--amqp", f"127.0.0.1:{port}", *TIMEOUTS]
        with closing(Broker("valgrind", "-q", *options, *periodic, program, flags=flags)) as broker:
            counter = Counter(broker, scratch)
            return counter.amqp_rows(port, *workload) if len(workload) == 2 else counter.rows(*workload)


def show(names: tuple[str, str], old: Counts, new: Counts) -> None:
    print(f"{'':48}{'instructions':>25}{'allocations':>16}\n{'':48}{names[0]:>9}{names[1]:>9}  ratio{names[0]:>8}{names[1]:>8}")
    for row, (instructions, allocations) in new.items():
        print(f"{row:48}{old[row][0]:9}{instructions:9}{instructions / old[row][0]:7.2f}{old[row][1]:8}{allocations:8}")


def median_counts(program: str) -> Counts:
    runs, middle = [count(program) for _ in range(3)], statistics.median_low
    return {row: (middle(run[row][0] for run in runs), middle(run[row][1] for run in runs)) for row in runs[0]}


def check(program: str) -> None:
    budget, counts = json.loads(BUDGET.read_text()), median_counts(program)
    if budget.keys() != counts.keys():
        sys.exit("the budget has other rows: renew it with --write")
    show(("budget", "now"), budget, counts)
    over = [row for row in budget if any(now > most * TOLERANCE + 1 for now, most in zip(counts[row], budget[row], strict=True))]
    if over:
        sys.exit("over the budget: " + "; ".join(over))


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    first, program = sys.argv[1:]
    if first == "--write":
        rows = (f"  {json.dumps(row)}: {json.dumps(counts)}" for row, counts in median_counts(program).items())
        BUDGET.write_text("{\n" + ",\n".join(rows) + "\n}\n")
    elif first != "--check":
        show(("old", "new"), count(first), count(program))
    elif platform.machine() != "x86_64":
        print("the budget is for x86-64")
        sys.exit(SKIPPED)
    else:
        check(program)


main()
