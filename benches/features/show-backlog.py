#!/usr/bin/env python3
"""Counts the messages that a broker confirms until its disk is full: Celery's tasks of 20 names, and 1 KiB that does not compress.

    benches/features/show-backlog.py OLD NEW --rabbitmq

Each count has a new broker with its default settings, and an ext4 of its own, which needs root. One connection publishes over AMQP
to a quorum queue that nobody reads, until nothing has been confirmed for 30 s. --rabbitmq needs rabbitmq-server and epmd on the PATH,
and Python 3.11.
"""

# The kit of the AMQP tests has no types.
# mypy: disable-error-code="import-not-found"

import argparse
import os
import shutil
import socket
import sys
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "amqp/tests"))
import rabbitmq
import small_disk
from amqp_frames import publish
from celery_client import CeleryClient, task
from testkit import Broker, clear_environment

# Longer than the engine needs to shrink its files, and than RabbitMQ needs to look at its disk again.
REFUSED_SECONDS = 30
AT_ONCE = 200
PERSISTENT = b"\x10\0\2"


def noise(queue: str) -> bytes:
    return b"".join(publish(1, queue, PERSISTENT, [os.urandom(1024)]))


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


def start_plimsoll(program: str, stack: ExitStack, disk: Path) -> int:
    port = free_port()
    stack.enter_context(closing(Broker(program, flags=["--amqp", f"127.0.0.1:{port}"], prepare=lambda data: data.symlink_to(disk))))
    return port


def start_rabbitmq(stack: ExitStack, disk: Path) -> int:
    # With the second, its script becomes the server. The disk is then free when that process has ended.
    os.environ.update(RABBITMQ_MNESIA_DIR=str(disk / "node"), RUNNING_UNDER_SYSTEMD="true")
    return int(rabbitmq.start(SimpleNamespace(enterContext=stack.enter_context, addCleanup=stack.callback, free_port=free_port)))


def fill(client: CeleryClient, message: Callable[[str], bytes]) -> str:
    """Returns why it ended."""
    client.socket.settimeout(REFUSED_SECONDS)
    try:
        while True:
            client.publish(message, AT_ONCE)
            while client.confirmed < client.published - AT_ONCE:
                client.next_method()
    except TimeoutError:
        return "blocked"
    except ConnectionError as error:
        return f"FAILED ({error})"


def count(start: Callable[[ExitStack, Path], int], mebibytes: int, message: Callable[[str], bytes]) -> str:
    with ExitStack() as stack:
        disk = small_disk.mount(stack, mebibytes)
        client = CeleryClient(start(stack, disk), "celery")
        client.declare()
        end = fill(client, message)
        return f"{client.confirmed:,} confirmed, then {end} with {shutil.disk_usage(disk).free >> 20} of {mebibytes} MiB free"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument("--mebibytes", type=int, default=1024, help="the size of the file system (default: 1024)")
    parser.add_argument("--rabbitmq", action="store_true", help="also count for RabbitMQ")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("it needs root")
    clear_environment()
    brokers = [(program, partial(start_plimsoll, program)) for program in options.programs]
    for name, start in brokers + [("RabbitMQ", partial(start_rabbitmq))] * options.rabbitmq:
        for what, message in (("random bytes", noise), ("Celery's tasks", task)):
            print(f"{name}, {what}: {count(start, options.mebibytes, message)}", flush=True)


if __name__ == "__main__":
    main()
