"""The base of all tests.

CLIENT is threads, asyncio or node, PROJECT a folder in which that client is installed and that has its driver, and PLIMSOLL the
broker's program. With FAKE set, the client's own fake stands in for the broker. With SERVER, one of those in servers.py, Python's
driver runs inside a request to that web server.
"""

import functools
import json
import os
import signal
import sys
import tempfile
import unittest
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from harness import Proxy, Relay
from testkit import DEADLINE_SECONDS, NDJSON, Broker, Connection, Program, clear_environment, until

IS_FULL = os.environ.get("PLIMSOLL_FULL") == "1"
clear_environment()
CLIENT, IS_FAKE = os.environ["CLIENT"], bool(os.environ.get("FAKE"))
LANGUAGE, INTERPRETER, SUFFIX = ("node", "node", ".mjs") if CLIENT == "node" else ("python", sys.executable, ".py")
DRIVER = Path(os.environ["PROJECT"], f"driver{SUFFIX}")
ROOT = Path(__file__).parents[2]
SERVER = os.environ.get("SERVER")
needs_own_process = unittest.skipIf(SERVER, "the process and its signals belong to the web server")


def also_on_fake(test):
    """Marks what the fake claims to do as the broker does."""
    test.also_on_fake = True
    return test


class Fake(Broker):
    def __init__(self):
        self.token = self.ca_file = None
        with tempfile.NamedTemporaryFile("w") as job:
            print(json.dumps({"do": "fake", "queue": "-", "payloads": [], "client": {}, "options": {}}), file=job, flush=True)
            self.program = Program([INTERPRETER, DRIVER, job.name])
            self.url = self.program.event()["url"]

    def connect(self):
        return Connection(self.url, None, None, DEADLINE_SECONDS)

    def close(self):
        self.program.close()


class Case(unittest.TestCase):
    """A class has its own broker, and a test its own queue."""

    secure = False

    def __init_subclass__(cls):
        for name, test in list(vars(cls).items()):
            if IS_FAKE and name.startswith("test_") and not hasattr(test, "also_on_fake"):
                delattr(cls, name)

    @classmethod
    def setUpClass(cls):
        cls.broker = Fake() if IS_FAKE else Broker(secure=cls.secure)
        cls.addClassCleanup(cls.broker.close)

    def setUp(self):
        self.queue = f"a/ü ?%{self._testMethodName}"
        self.environment = {
            "PLIMSOLL_URL": self.broker.url,
            "PLIMSOLL_TOKEN": self.broker.token or "",
            "PLIMSOLL_CA_FILE": self.broker.ca_file or "",
        }
        self.ask("PUT")

    def closing(self, thing):
        self.addCleanup(thing.close)
        return thing

    def ask(self, method, path="", **fields):
        return self.broker.ask(method, f"queue/{quote(self.queue, safe='')}{path}", **fields)

    def add(self, do="nothing", payload="", **headers):
        """Publishes a message that tells the driver's handler what to do."""
        line = {"payload": payload, "headers": {"do": do, **headers}}
        return self.broker.send(f"POST /api/v1/queue/{quote(self.queue, safe='')}/messages", line, NDJSON).json()["results"][0]["id"]

    def until_queue(self, field, value):
        until(lambda: functools.reduce(dict.get, field.split("."), self.ask("GET")) == value)

    def proxy(self, **faults):
        proxy = self.closing(Proxy(self.broker, faults))
        self.environment["PLIMSOLL_URL"] = proxy.url
        return proxy

    def relay(self):
        relay = self.closing(Relay(self.broker))
        self.environment["PLIMSOLL_URL"] = relay.url
        return relay

    def file(self, text, suffix, encoding="utf-8"):
        # Node looks for packages beside a program.
        file = self.closing(tempfile.NamedTemporaryFile(suffix=suffix, dir=DRIVER.parent, buffering=0))
        file.write(text.encode(encoding))
        return file.name

    def program(self, *arguments):
        return self.closing(Program([INTERPRETER, *arguments], self.environment))

    def job(self, do, *payloads, client=None, **options):
        job = {"do": do, "queue": self.queue, "payloads": payloads, "client": client or {}, "options": options}
        return self.file(json.dumps(job), ".json")

    def start(self, do, *payloads, **options):
        job = self.job(do, *payloads, **options)
        return self.served(SERVER, job) if SERVER else self.program(DRIVER, job)

    def served(self, server, job):
        def end_group():
            program.process.kill()
            with suppress(ProcessLookupError):
                os.killpg(program.process.pid, signal.SIGKILL)

        program = self.program(Path(__file__).with_name("servers.py"), server, job)
        self.addCleanup(end_group)
        return program

    def publish(self, payload="a", **options):
        return self.start("publish", payload, **options).event()

    def calls(self, *steps, **options):
        """Each step is a method's name, its arguments, and its options. Returns the `value` or the error of each."""
        caller = self.start("call", *steps, **options)
        return [caller.event() for _ in steps]

    def together(self, *steps, **options):
        return self.start("together", *steps, **options).event()["outcomes"]

    def assertHas(self, found, **expected):
        self.assertEqual({name: found.get(name) for name in expected}, expected, found)
