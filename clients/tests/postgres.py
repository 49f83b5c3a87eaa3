"""A PostgreSQL of the tests' own."""

import os
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from testkit import until


class Postgres:
    """It listens only on a socket in `host`, and trusts the user shop. Without PostgreSQL, the test of `subject` is skipped."""

    def __init__(self, subject):
        self._programs = max((one.parent for one in Path("/usr/lib/postgresql").glob("*/bin/initdb")), default=None)
        if not self._programs:
            with open(os.environ.get("SKIPPED", os.devnull), "a") as skipped:
                print(f"SKIPPED {subject}: PostgreSQL is not installed", file=skipped)
            raise unittest.SkipTest("no PostgreSQL")
        self._folder = tempfile.TemporaryDirectory(dir="/tmp")
        self.host = self._folder.name
        os.chmod(self.host, 0o777)
        user = None if os.geteuid() else "nobody"
        self._how = {"cwd": self.host, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, "user": user}
        flags = ["-D", "data", "-U", "shop", "-A", "trust", "-E", "UTF8", "--no-sync"]
        subprocess.run([self._programs / "initdb", *flags], check=True, **self._how)
        self.for_django = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "shop", "HOST": self.host}
        self.start()

    def start(self):
        self._server = subprocess.Popen([self._programs / "postgres", "-D", "data", "-h", "", "-k", self.host, "-F"], **self._how)
        until(lambda: not subprocess.run([self._programs / "pg_isready", "-h", self.host], **self._how).returncode)

    def stop(self):
        self._server.send_signal(signal.SIGINT)
        self._server.wait()

    def close(self):
        self.stop()
        self._folder.cleanup()
