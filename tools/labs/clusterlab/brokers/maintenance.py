"""The procedures of docs/operating/maintenance.md."""
# mypy: allow-untyped-calls

import asyncio
import contextlib
import secrets
import signal
from argparse import Namespace
from collections.abc import AsyncIterator
from pathlib import Path

from hosts import Host
from lab import Lab
from testkit import comes_true
from users import Users


@contextlib.asynccontextmanager
async def loaded_cluster(lab: Lab) -> AsyncIterator[Users]:
    """Three nodes with publishers and workers. In the end all that was confirmed must have been delivered."""
    lab.pause = 0.1
    for _ in range(3):
        await lab.add("1G")
    await lab.whole()
    users = Users(lab, ["q0", "q1", "q2"])
    for queue in users.queues:
        await lab.ask(f"PUT {queue.path}", {"max_attempts": 1000, "retry_delay_ms": 0})

    def confirms() -> dict[str, int]:
        return {queue.name: len(queue.confirmed) for queue in users.queues}

    async def is_delivered() -> bool:
        return not any(queue.waiting() for queue in users.queues)

    async with asyncio.TaskGroup() as tasks:
        publishers = [tasks.create_task(users.publish(queue)) for queue in users.queues]
        for queue in users.queues:
            tasks.create_task(users.work(queue))
        await lab.goes_on(confirms)
        yield users
        await lab.goes_on(confirms)
        users.publishes = False
        await asyncio.gather(*publishers)
        await comes_true(is_delivered, 60)
        users.works = False
    users.check_end()
    lab.say(f"{sum(confirms().values())} confirmed messages were all delivered")


async def restart(host: Host) -> None:
    await asyncio.to_thread(host.end, signal.SIGTERM)
    host.start()


async def new_secret(lab: Lab, options: Namespace) -> None:
    old, new = lab.cluster_secret, f"{lab.dir}/new-secret"
    Path(new).write_text(secrets.token_hex(32))

    def use(secret: str, second: str) -> None:
        lab.cluster_secret, lab.flags = secret, ["--set", f"cluster.second_secret_file={second}"]

    async with loaded_cluster(lab) as users:
        for number, files in enumerate([(old, new), (new, old), (new, "none")], 1):
            use(*files)
            for host in lab.hosts:
                await restart(host)
                await lab.ready(host)
            lab.say(f"round {number} has ended")
    gap = max(queue.longest_gap[0] for queue in users.queues)
    lab.say(f"at most {gap:.1f} s without a confirm")
    assert options.untimed or gap < 2, "a queue has paused"

    # It accepts the others, so the refusal is theirs.
    use(old, new)
    await restart(lab.hosts[2])

    async def is_refused() -> bool:
        return "not accept this node's secret" in Path(lab.hosts[2].log).read_text()

    assert await comes_true(is_refused, 60), "the old secret still lets a node in"
    await lab.until("node 3 is out", lambda view: all(copy["trouble"] for copy in view["shards"][0]["copies"] if copy["node"] == 3))
    lab.say("the old secret lets no node in")


async def new_addresses(lab: Lab, _: Namespace) -> None:
    async with loaded_cluster(lab):
        await lab.ask("PUT /api/v1/queue/kept")
        # At first the old addresses are silent. Then each leads to another node.
        for numbers in [(11, 12, 13), (12, 13, 11)]:
            await lab.ask("POST /api/v1/queue/kept/messages", b"x")
            for host, number in zip(lab.hosts, numbers, strict=True):
                host.end(signal.SIGTERM)
                host.move(f"192.0.2.{number}")
            for host in lab.hosts:
                host.start(join=lab.hosts)
            lab.say("all nodes have started at new addresses")
            for host in lab.hosts:
                await lab.ready(host)
                await lab.until(
                    "all addresses are stored",
                    lambda view: [node["address"] for node in view["nodes"]] == [f"{each.ip}:7273" for each in lab.hosts],
                    host,
                )
            await lab.whole()
            lab.say("they have met")
        assert len((await lab.ask("POST /api/v1/queue/kept/receive", {"max": 10}))["messages"]) == 2
