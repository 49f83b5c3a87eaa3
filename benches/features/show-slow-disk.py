#!/usr/bin/env python3
"""Measures how soon a cluster of three is back at 0.8 of its rate when each sync of its leader takes 0.5 s.

    benches/features/show-slow-disk.py target/release/plimsoll

A client on each node publishes, receives and acknowledges, one job at a time. It exits with 1 if that takes more than 15 s.
It needs a C compiler. TMPDIR picks the disk.
"""

import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import Broker, clear_environment

BEFORE, AFTER, GOAL_SECONDS, GOAL_SHARE = 10, 25, 15, 0.8
QUEUE = "POST /api/v1/queue/jobs"
LIBRARY = """
#include <sys/syscall.h>
#include <unistd.h>
static void delay(void) { if (!access(SWITCH, F_OK)) usleep(500000); }
int fsync(int file) { delay(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { delay(); return syscall(SYS_fdatasync, file); }
/* The engine uses this call only with RWF_DSYNC. */
long pwritev2(int file, void *parts, int count, long at, int how) {
    delay();
    return syscall(SYS_pwritev2, file, parts, count, at, 0L, how);
}
"""


def start_cluster(program: str, scratch: Path, stack: ExitStack) -> list[Broker]:
    """The first node leads all shards, and is slow while the file `slow` exists."""
    library, secret = scratch / "slow.so", scratch / "secret"
    compiler = ["cc", "-shared", "-fPIC", f'-DSWITCH="{scratch}/slow"', "-o", str(library), "-xc", "-"]
    subprocess.run(compiler, input=LIBRARY, text=True, check=True)
    secret.touch(0o600)
    secret.write_text(os.urandom(32).hex())
    nodes: list[Broker] = []
    flags = ["--secret-file", str(secret)]
    for command in (["env", f"LD_PRELOAD={library}", program], [program], [program]):
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        own = ["--cluster", address, *([] if nodes else ["--bootstrap"])]
        nodes.append(stack.enter_context(closing(Broker(*command, flags=flags + own))))
        flags += ["--join", address]
    subprocess.run([program, "cluster", "status", "--wait", "--timeout", "40s", "--url", nodes[0].url], check=True, capture_output=True)
    return nodes


def work(node: Broker, began: float) -> list[int]:
    """The second in which each job was finished."""
    finished = []
    with closing(node.connect()) as connection:
        while time.monotonic() < began + BEFORE + AFTER:
            connection.send(f"{QUEUE}/messages", b"job")
            got = connection.send(f"{QUEUE}/receive")
            for message in got.json()["messages"] if got.status == 200 else []:
                if connection.send(f"{QUEUE}/ack", {"receipt": message["receipt"]}).status == 200:
                    finished.append(int(time.monotonic() - began))
    return finished


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    clear_environment()
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack, ThreadPoolExecutor() as pool:
        nodes = start_cluster(sys.argv[1], Path(scratch), stack)
        nodes[0].ask("PUT", "queue/jobs")
        workers = [pool.submit(work, node, time.monotonic()) for node in nodes]
        time.sleep(BEFORE)
        Path(scratch, "slow").touch()
        finished = [second for worker in workers for second in worker.result()]
        print("warnings:", nodes[1].ask("GET", "cluster").get("warnings"))
    rates = [finished.count(second) for second in range(BEFORE + AFTER)]
    usual, slowed = statistics.mean(rates[:BEFORE]), rates[BEFORE:]
    assert slowed[1] < usual / 2, f"the slow syncs have had no effect: {rates}"
    share = statistics.mean(slowed[GOAL_SECONDS:]) / usual
    back = next((f"after {second} s" for second, rate in enumerate(slowed) if rate >= GOAL_SHARE * usual), "never")
    print(f"{usual:.0f} jobs a second, and then {slowed}")
    print(f"back at {GOAL_SHARE} of that {back}; {share:.2f} of it from {GOAL_SECONDS} s on")
    sys.exit(share < GOAL_SHARE)


if __name__ == "__main__":
    main()
