#!/usr/bin/env python3
"""Counts the instructions that builds of a broker spend on a message. Needs valgrind.

    scripts/count-instructions.py OLD NEW

One client publishes messages of 1 KiB with idempotency keys, and then receives and acknowledges them: one at a time, and 32 at a time.
The kernel's instructions are not counted, and those of timers are. So on a busy machine the rows of single messages vary by some
percent. TMPDIR picks the disk.
"""

import json
import re
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tools/testkit/python"))
from testkit import NDJSON, Broker

QUEUE = "/api/v1/queue/q"
# Each row has so many messages in a request, and so many requests.
ROWS = [(1, 3_000), (32, 500)]


def counts(program, scratch):
    """Instructions for a message, by the name of the row."""
    out = Path(scratch, "out")
    counter = ["valgrind", "-q", "--tool=callgrind", "--vgdb-prefix=" + f"{scratch}/pipe", f"--callgrind-out-file={out}"]
    with closing(Broker(*counter, program, flags=["--log-level", "off"])) as broker, closing(broker.connect(timeout=None)) as connection:

        def post(path, body, headers="Content-Type: application/json\r\n"):
            return connection.send(f"POST {QUEUE}/{path}", body, headers).json()

        def since_last_time():
            dump = ["vgdb", f"--vgdb-prefix={scratch}/pipe", f"--pid={broker.program.process.pid}", "dump"]
            subprocess.run(dump, check=True, capture_output=True)
            newest = max(out.parent.glob("out.*"), key=lambda file: int(file.suffix[1:]))
            return int(re.search(r"^totals: (\d+)", newest.read_text(), re.M)[1])

        connection.send(f"PUT {QUEUE}", {"max_queue_depth": 0}).expect_success()
        for size, requests in ROWS:
            since_last_time()
            for request in range(requests):
                lines = ({"payload": "x" * 1024, "idempotency_key": f"{size} {request} {nth}"} for nth in range(size))
                post("messages", "\n".join(map(json.dumps, lines)).encode(), NDJSON)
            yield f"publish {size}", since_last_time() / size / requests
            left = size * requests
            while left:
                messages = post("receive", {"max": size})["messages"]
                post("ack", {"receipts": [message["receipt"] for message in messages]})
                left -= len(messages)
            yield f"receive and ack {size}", since_last_time() / size / requests


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    results = []
    for program in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as scratch:
            results.append(dict(counts(program, scratch)))
    old, new = results
    print(f"{'':20}{'old':>9}{'new':>9}  old to new")
    for row in old:
        print(f"{row:20}{old[row]:9.0f}{new[row]:9.0f}  {old[row] / new[row]:.3f}")


main()
