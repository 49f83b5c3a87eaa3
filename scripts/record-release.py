#!/usr/bin/env python3
"""Records the version in this checkout as released, for the tests in tools/plimsoll/tests/released.

record-release.py [PROGRAM]

Stores its data directories with queues beside those of earlier releases. Its routes, options and metrics replace those of the last
release. It does not make the files features.*. PROGRAM is its `plimsoll`, built by this script if it is not named.
Needs git, tar and gzip; CARGO_TARGET_DIR is honoured.
"""
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time
import urllib.parse

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tools/testkit/python"))
import testkit

RELEASED = ROOT / "tools/plimsoll/tests/released"
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).absolute()
FIFTEEN_DAYS, YEAR, HALF_DAY = 1_296_000_000, 31_536_000_000, 43_200_000


def lines(value, depth):
    """JSON with a line for each entry down to a depth, so that changes can be read."""
    if depth == 0 or not isinstance(value, dict) or not value:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    return "{\n" + ",\n".join(f"{json.dumps(key, ensure_ascii=False)}:{lines(one, depth - 1)}" for key, one in value.items()) + "\n}"


class Broker(testkit.Broker):
    def queue(self, method, name, rest="", body=b"", headers=None):
        headers = "".join(f"{key}: {value}\r\n" for key, value in (headers or {}).items())
        return self.send(f"{method} /api/v1/queue/{urllib.parse.quote(name, safe='')}{rest}", body, headers).json()

    def publish(self, name, payload, **headers):
        headers = {key.replace("_", "-"): value for key, value in headers.items()}
        self.queue("POST", name, "/messages", payload, {"Content-Type": "text/plain", **headers})


def fill(broker):
    """One of everything that a broker stores; two receipts that are still good."""
    broker.queue("PUT", "letters", "", {})
    broker.queue("PUT", "plain", "", {})
    odd = "größe/ü 日本"
    broker.queue("PUT", odd, "", {"max_messages": 50, "overflow": "drop_oldest", "dead_letter_queue": "letters"})
    broker.queue("PUT", "retry", "", {"max_attempts": 2, "retry_delay_ms": 3_600_000, "retry_delay_max_ms": 3_600_000})
    broker.queue("PUT", "paused", "", {"message_ttl_ms": YEAR, "dead_letter_expired": True, "delivery": "fast"})
    broker.queue("PUT", "changed", "", {})
    for number in range(200):
        broker.publish("plain", f"plain {number}".encode(), Idempotency_Key=f"k{number}", Plimsoll_Priority=str(number % 10),
                       Plimsoll_Headers=json.dumps({"n": str(number), "e": "é"}), Plimsoll_Correlation_Id=f"c{number}")
    for number in range(80):
        broker.publish(odd, bytes([0, 255, number]), Content_Type="application/octet-stream")
    for number in range(20):
        broker.publish("plain", f"later {number}".encode(), Plimsoll_Delay_Ms=str(FIFTEEN_DAYS))
    for number in range(40):
        broker.publish("changed", f"fair {number}".encode(), Plimsoll_Fairness_Key=f"t{number % 4}")
    for number in range(30):
        broker.publish("retry", f"retry {number}".encode())
    got = broker.queue("POST", "retry", "/receive", {"max": 30, "consumer": "w1", "lease_ms": HALF_DAY})["messages"]
    receipts = [message["receipt"] for message in got]
    broker.queue("POST", "retry", "/ack", {"receipts": receipts[:5]})
    broker.queue("POST", "retry", "/nack", {"receipts": receipts[5:10], "error": "later please"})
    broker.queue("POST", "retry", "/reject", {"receipts": receipts[10:15], "error": "never"})
    broker.queue("POST", "retry", "/nack", {"receipts": receipts[15:20], "delay_ms": 0})
    for number in range(10):
        broker.publish("paused", f"paused {number}".encode())
    broker.queue("POST", "paused", "/pause")
    revision = broker.queue("GET", "changed")["revision"]
    broker.queue("PUT", "changed", "", {"lease_ms": 5000, "max_dead": 7}, {"If-Match": str(revision)})
    got = broker.queue("POST", "plain", "/receive", {"max": 32, "lease_ms": HALF_DAY})["messages"]
    broker.queue("POST", "plain", "/ack", {"receipts": [message["receipt"] for message in got[2:]]})
    # Dead letters are on their way to their queue.
    time.sleep(3)
    return [message["receipt"] for message in got[:2]]


def read_early(broker):
    """Messages that are due and were never delivered, whose file went as all others in it are finished."""
    broker.queue("PUT", "due", "", {})
    begun, wait_ms = time.monotonic(), 2_500
    body = b"".join(b'{"payload":"due %d","delay_ms":%d}\n' % (number, wait_ms) for number in range(20))
    bulk = b"".join(b'{"payload":"%s","delay_ms":1}\n' % testkit.noise_text(2_000, number).encode() for number in range(250))
    for lines_of in (body, bulk):
        broker.queue("POST", "due", "/messages", lines_of, {"Content-Type": "application/x-ndjson"})
    # The broker looks twice a second for what keeps a file: these must be due, and read, before its second look.
    time.sleep(begun + wait_ms / 1_000 - 0.2 - time.monotonic())
    left = 250
    while left > 0:
        got = broker.queue("POST", "due", "/receive", {"max": min(left, 32), "wait_ms": 1_000})["messages"]
        broker.queue("POST", "due", "/ack", {"receipts": [message["receipt"] for message in got]})
        left -= len(got)
    time.sleep(4)


def told(broker, receipts):
    """What the broker says of what it stored."""
    queues = {}
    for name in ["letters", "plain", "größe/ü 日本", "retry", "paused", "changed"]:
        shown = broker.queue("GET", name)
        queues[name] = {key: shown[key] for key in ("settings", "revision", "paused", "messages", "next_id", "bytes")}
        queues[name]["dead"] = broker.queue("GET", name, "/dead?limit=100")["dead"]
        queues[name]["peek"] = broker.queue("GET", name, "/messages?max=32")["messages"]
    audit = len(broker.ask("GET", "audit")["entries"])
    return {"receipts_plain": receipts, "queues": queues, "audit": audit}


def without_texts(part, named=False):
    """A part of the route document without what is for people; in `named` objects the keys are names."""
    if isinstance(part, list):
        return [without_texts(one) for one in part]
    if not isinstance(part, dict):
        return part
    names = ("properties", "schemas", "paths", "headers", "x-codes")
    return {key: without_texts(one, key in names) for key, one in part.items() if named or key not in ("description", "summary")}


def record_directory(program, archive, end, use):
    """Packs the data directory of a broker that was used so, and ended so; gives what `use` gave."""
    with contextlib.closing(Broker(program)) as broker:
        told_last = use(broker)
        broker.program.process.send_signal(end)
        broker.program.exit_code()
        owner = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]
        packed = subprocess.run(["tar", *owner, "-C", broker.directory, "-cf", "-", "data"], check=True, stdout=subprocess.PIPE)
        with open(archive, "wb") as file:
            subprocess.run(["gzip", "-9n"], check=True, input=packed.stdout, stdout=file)
    return told_last


def record_data(program, folder):
    folder.mkdir(parents=True, exist_ok=True)

    def all_kinds(broker):
        return told(broker, fill(broker)), broker.send("GET /openapi.json").json()

    for how, end in (("clean", signal.SIGTERM), ("killed", signal.SIGKILL)):
        stored, routes = record_directory(program, folder / f"{how}.tar.gz", end, all_kinds)
        (folder / f"{how}.json").write_text(lines(stored, 2) + "\n")
    record_directory(program, folder / "early.tar.gz", signal.SIGKILL, read_early)
    for earlier in folder.parent.glob("*/openapi.json"):
        earlier.unlink()
    (folder / "openapi.json").write_text(lines(without_texts(routes), 3) + "\n")


def main():
    commit = subprocess.run(["git", "rev-parse", "--short=8", "HEAD"], check=True, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    if len(sys.argv) == 1:
        subprocess.run(["cargo", "build", "-p", "plimsoll-command"], check=True, cwd=ROOT)
    program = os.path.abspath(sys.argv[1]) if len(sys.argv) > 1 else str(TARGET / "debug/plimsoll")
    record_data(program, RELEASED / "stored" / commit.stdout.strip())
    # These tests write their lists from the program that is named here.
    tests = ["cargo", "test", "-p", "plimsoll-command", "--test", "released", "command::"]
    subprocess.run(tests, check=True, cwd=ROOT, env={**os.environ, "PLIMSOLL_RELEASE": program})


if __name__ == "__main__":
    main()
