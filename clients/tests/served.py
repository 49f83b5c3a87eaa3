"""The web application of servers.py. Its one request does the driver's job, and answers with the exit code."""

import asyncio
import os
import select
import signal
import sys
import threading

import driver
from plimsoll_client import Client, _signals
from plimsoll_client.testing import FakeBroker

INPUT, OUTPUT, ERRORS, STOPS = map(int, os.environ["DESCRIPTORS"].split())

# Sites use the client at import, which some servers do before they fork.
with FakeBroker():
    Client("http://127.0.0.1:1", token="").queue("at import").declare()


def pass_on_a_stop():
    """The server keeps the real signals for itself."""
    select.select([STOPS], [], [])
    _signals._on_signal(signal.SIGTERM, None)


async def work():
    os.dup2(INPUT, 0)
    os.dup2(OUTPUT, 1)
    sys.stderr = open(ERRORS, "w", buffering=1, errors="backslashreplace")
    threading.Thread(target=pass_on_a_stop, daemon=True).start()
    return b"%d" % await driver.exit_code(os.environ["JOB"])


def wsgi(_environment, start):
    body = driver.drive(work())
    assert not asyncio._get_running_loop(), "Django would refuse every query from now on"
    start("200 OK", [("Content-Length", "1")])
    return [body]


async def asgi(_scope, _receive, send):
    body = await work()
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"1")]})
    await send({"type": "http.response.body", "body": body})
