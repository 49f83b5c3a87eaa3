#!/usr/bin/env python3
"""Counts the instructions that builds of a broker spend on a message. Needs valgrind.

    scripts/count-instructions.py OLD NEW

One client publishes messages of 1 KiB with idempotency keys, and then receives and acknowledges them: one at a time, and 32 at a time.
The kernel's instructions are not counted, and those of timers are. So on a busy machine the rows of single messages vary by some
percent. TMPDIR picks the disk.
"""

import http.client
import json
import pathlib
import re
import subprocess
import sys
import tempfile

QUEUE = "/api/v1/queue/q"
# Each row has so many messages in a request, and so many requests.
ROWS = [(1, 3_000), (32, 500)]


def counts(program, scratch):
    """Instructions for a message, by the name of the row."""
    out = pathlib.Path(scratch, "out")
    counter = ["valgrind", "-q", "--tool=callgrind", "--vgdb-prefix=" + f"{scratch}/pipe", f"--callgrind-out-file={out}"]
    serve = [program, "serve", "--json", "--log-level", "off", "--data", f"{scratch}/data", "--listen", "127.0.0.1:0"]
    with subprocess.Popen(counter + serve, stdout=subprocess.PIPE) as broker:

        def ask(method, path, body, media="application/json"):
            connection.request(method, path, body, {"Content-Type": media})
            answer = connection.getresponse()
            assert answer.status < 300, answer.read()
            return json.loads(answer.read())

        def since_last_time():
            subprocess.run(["vgdb", f"--vgdb-prefix={scratch}/pipe", f"--pid={broker.pid}", "dump"], check=True, capture_output=True)
            newest = max(out.parent.glob("out.*"), key=lambda file: int(file.suffix[1:]))
            return int(re.search(r"^totals: (\d+)", newest.read_text(), re.M)[1])

        try:
            connection = http.client.HTTPConnection(json.loads(broker.stdout.readline())["url"].removeprefix("http://"))
            ask("PUT", QUEUE, '{"max_queue_depth":0}')
            for size, requests in ROWS:
                since_last_time()
                for request in range(requests):
                    lines = ({"payload": "x" * 1024, "idempotency_key": f"{size} {request} {nth}"} for nth in range(size))
                    ask("POST", f"{QUEUE}/messages", "\n".join(map(json.dumps, lines)), "application/x-ndjson")
                yield f"publish {size}", since_last_time() / size / requests
                left = size * requests
                while left:
                    messages = ask("POST", f"{QUEUE}/receive", json.dumps({"max": size}))["messages"]
                    ask("POST", f"{QUEUE}/ack", json.dumps({"receipts": [message["receipt"] for message in messages]}))
                    left -= len(messages)
                yield f"receive and ack {size}", since_last_time() / size / requests
        finally:
            broker.kill()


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
