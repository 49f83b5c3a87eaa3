"""The base of all tests. DRIVER names the driver of the client under test, and PLIMSOLL the broker's program."""

import functools
import json
import os
import sys
import tempfile
import unittest
from pathlib import Path
from urllib.parse import quote

from harness import Proxy
from testkit import Broker, Program, clear_environment, until

clear_environment()
DRIVER = Path(os.environ["DRIVER"])
LANGUAGE, INTERPRETER = ("python", sys.executable) if DRIVER.suffix == ".py" else ("node", "node")


class Case(unittest.TestCase):
    """A class has its own broker, and a test its own queue."""

    secure = False

    @classmethod
    def setUpClass(cls):
        cls.broker = Broker(secure=cls.secure)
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

    def add(self, do="nothing"):
        """Publishes a message that tells the driver's handler what to do."""
        return self.broker.ask("POST", "messages", queue=self.queue, payload="", headers={"do": do})["results"][0]["id"]

    def until_queue(self, field, value):
        until(lambda: functools.reduce(dict.get, field.split("."), self.ask("GET")) == value)

    def proxy(self, **faults):
        proxy = self.closing(Proxy(self.broker, faults))
        self.environment["PLIMSOLL_URL"] = proxy.url
        return proxy

    def file(self, text, suffix):
        # Node looks for packages beside a program.
        file = self.closing(tempfile.NamedTemporaryFile(suffix=suffix, dir=DRIVER.parent, buffering=0))
        file.write(text.encode())
        return file.name

    def program(self, *arguments):
        return self.closing(Program([INTERPRETER, *arguments], self.environment))

    def start(self, do, *payloads, client=None, **options):
        job = {"do": do, "queue": self.queue, "payloads": payloads, "client": client or {}, "options": options}
        return self.program(DRIVER, self.file(json.dumps(job), ".json"))

    def publish(self, payload="a", **options):
        return self.start("publish", payload, **options).event()

    def assertHas(self, found, **expected):
        self.assertEqual({name: found.get(name) for name in expected}, expected, found)
