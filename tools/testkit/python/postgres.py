"""A PostgreSQL of a test's own."""

import os
import shutil
import signal
import subprocess
import tempfile
import unittest
from contextlib import suppress
from pathlib import Path

from testkit import until


class Postgres:
    """It listens on a socket in the folder `host`, and trusts the user shop. Without PostgreSQL, the test of `subject` is skipped."""

    def __init__(self, subject: str, **settings: object) -> None:
        """It does not sync unless the settings say so."""
        programs = max((one.parent for one in Path("/usr/lib/postgresql").glob("*/bin/initdb")), default=None)
        if not programs:
            with open(os.environ.get("SKIPPED", os.devnull), "a") as skipped:
                print(f"SKIPPED {subject}: PostgreSQL is not installed", file=skipped)
            raise unittest.SkipTest("no PostgreSQL")
        self.programs = programs
        # Not in TMPDIR, which its user may be unable to enter.
        self._folder = tempfile.TemporaryDirectory(dir="/tmp")
        self.host, self.user = self._folder.name, None if os.geteuid() else "nobody"
        shutil.chown(self.host, self.user or os.geteuid())
        self.settings = {"listen_addresses": "", "port": 5432, "fsync": "off", **settings}
        self.environment = {"PGHOST": self.host, "PGPORT": str(self.settings["port"]), "PGUSER": "shop", "PGDATABASE": "postgres"}
        self.for_django = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "shop", "HOST": self.host}
        assert self._spawn("initdb", "-D", "data", "-U", "shop", "-A", "trust", "-E", "UTF8", "--no-sync").wait() == 0, "initdb failed"
        self.start()

    def _spawn(self, name: str, *arguments: str) -> "subprocess.Popen[bytes]":
        command, quiet = [str(self.programs / name), *arguments], subprocess.DEVNULL
        return subprocess.Popen(command, cwd=self.host, env=os.environ | self.environment, user=self.user, stdout=quiet, stderr=quiet)

    def start(self) -> None:
        flags = ["-D", "data", "-k", self.host, *(f"--{name}={value}" for name, value in self.settings.items())]
        self._server = self._spawn("postgres", *flags)

        def is_ready() -> bool:
            # After a kill it refuses to start until the last old process has left its shared memory.
            if self._server.poll() is not None:
                self._server = self._spawn("postgres", *flags)
            return self._spawn("pg_isready").wait() == 0

        until(is_ready)

    def stop(self) -> None:
        self._server.send_signal(signal.SIGINT)
        self._server.wait()

    def kill(self) -> None:
        """All its processes. Each has a process group of its own."""
        pid = self._server.pid
        self._server.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, pid, os.WSTOPPED)
        for status in Path("/proc").glob("[0-9]*/status"):
            with suppress(OSError):
                if f"\nPPid:\t{pid}\n" in status.read_text():
                    os.kill(int(status.parent.name), signal.SIGKILL)
        self._server.kill()
        self._server.wait()

    def close(self) -> None:
        self.stop()
        self._folder.cleanup()
