"""A control group with a memory limit, in either version of the kernel's interface. It needs root."""

import itertools
import os
import re
from contextlib import suppress
from pathlib import Path

from testkit import until

_numbers = itertools.count()


class MemoryGroup:
    """Raises OSError if this machine cannot make one. A broker in the group finds its limit by itself."""

    def __init__(self, mebibytes: int) -> None:
        own = re.search(r":memory:(.*)", Path("/proc/self/cgroup").read_text())
        self._path = Path(f"/sys/fs/cgroup/memory{own[1]}" if own else "/sys/fs/cgroup") / f"plimsoll-{os.getpid()}-{next(_numbers)}"
        self._events = self._path / ("memory.oom_control" if own else "memory.events")
        limit = str(mebibytes << 20)
        self._path.mkdir()
        try:
            (self._path / ("memory.limit_in_bytes" if own else "memory.max")).write_text(limit)
        except OSError:
            self._path.rmdir()
            raise
        # Not every kernel counts swap.
        with suppress(OSError):
            (self._path / ("memory.memsw.limit_in_bytes" if own else "memory.swap.max")).write_text(limit if own else "0")

    def command(self, program: str) -> list[str]:
        """Runs the program in this group."""
        return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self._path), program]

    def kills(self) -> int:
        """How many processes the kernel has killed for lack of memory."""
        found = re.search(r"^oom_kill (\d+)", self._events.read_text(), re.MULTILINE)
        return int(found[1]) if found else 0

    def close(self) -> None:
        until(lambda: not (self._path / "cgroup.procs").read_text())
        self._path.rmdir()
