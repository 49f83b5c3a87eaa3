"""A cluster of hosts, and what its operator asks of it."""

import contextlib
import secrets
import time
from argparse import Namespace
from collections.abc import Callable, Iterator

from hosts import Host
from testkit import comes_true
from users import Caller, NoAnswer


def is_whole(view):
    """Every shard has three copies without trouble."""

    def copies(shard):
        return [copy for copy in shard["copies"] if copy["voter"] and not copy["trouble"]]

    shards = all(shard["owner"] and not shard["moving"] and len(copies(shard)) == 3 for shard in view["shards"])
    return shards and not view["trouble"] and view["meta"] and len(view["meta"]["voters"]) >= 3


def rounds(options: Namespace) -> Iterator[int]:
    """Counts from 1 to --rounds, or else for --seconds."""
    count, end = 0, time.monotonic() + options.seconds
    while count < options.rounds if options.rounds else time.monotonic() < end:
        count += 1
        yield count


class Lab:
    def __init__(self, program, directory):
        self.program, self.dir, self.hosts, self.made = program, directory, [], []
        self.flags, self.environment, self.pause = [], {}, 0.01
        self.file_system, self.is_alone = "ext4", False
        # The admin token is the cluster's secret too.
        self.token, self.secret = secrets.token_hex(24), f"{directory}/secret"
        with open(self.secret, "w") as file:
            file.write(self.token)
        self.cluster_secret = self.secret
        self.begun = time.monotonic()

    def caller(self):
        return Caller(self.token)

    def say(self, text):
        print(f"{time.monotonic() - self.begun:7.1f} s  {text}", flush=True)

    async def add(self, disk):
        """Starts a new node, and waits until it serves. So nodes have the numbers of their hosts."""
        host = Host(self, len(self.made) + 1, disk)
        self.made.append(host)
        host.build()
        host.start()
        self.hosts.append(host)
        await self.until(f"node {host.number} serves", lambda view: not view["trouble"], host)
        return host

    def lose(self, host):
        self.hosts.remove(host)
        host.remove()

    async def ask(self, line, body=b"", host=None, expected=(200, 201, 202), headers=""):
        status, answer = await Caller(self.token).ask(host or self.hosts[0], line, body, headers, patience=40)
        assert status in expected, (line, status, answer)
        return answer

    async def until(self, what, holds, host=None, seconds=60):
        """Waits until that holds for a node's view of the cluster, and gives the view."""
        view, caller = None, Caller(self.token)

        async def look():
            nonlocal view
            for each in self.hosts:
                each.check_runs()
            with contextlib.suppress(NoAnswer):
                status, view = await caller.ask(host or self.hosts[0], "GET /api/v1/cluster", patience=3)
                return status == 200 and holds(view)

        assert await comes_true(look, seconds), f"not within {seconds} s: {what}; the cluster is {view}"
        return view

    async def ready(self, host: Host, seconds: float = 60) -> None:
        caller = self.caller()

        async def is_ready() -> bool:
            host.check_runs()
            with contextlib.suppress(NoAnswer):
                return (await caller.ask(host, "GET /readyz"))[0] == 200
            return False

        assert await comes_true(is_ready, seconds), f"node {host.number} is not ready within {seconds} s"

    async def goes_on(self, counts: Callable[[], dict[str, int]]) -> None:
        """Waits until each of the counts has risen."""
        before = counts()

        def still() -> list[str]:
            return [name for name, count in counts().items() if count <= before[name]]

        async def have_risen() -> bool:
            return not still()

        assert await comes_true(have_risen, 60), f"none within 60 s: {still()}"

    async def whole(self, seconds=60):
        for host in self.hosts:
            view = await self.until("all shards have three copies", is_whole, host, seconds)
        return view

    def remove(self):
        for host in self.made:
            host.remove()
