"""One fault after the other, under load. A majority of the nodes is always well."""

import asyncio
import random
import signal
import time

from lab import rounds
from users import Users

# The longest time in which a queue may confirm no publish.
GAP_MAX = 5.0
LETTERS = "/api/v1/queue/letters"


def clock():
    """Up to 90 s off, and a tenth too slow or too fast. A node that is five minutes ahead would forget idempotency keys."""
    return random.choice([None, f"{random.randint(-90, 90):+} x{random.uniform(0.9, 1.1):.2f}"])


async def kill(lab, host, lasting):
    host.end()
    await lasting()
    host.start(clock())


async def restart(lab, host, lasting):
    await asyncio.to_thread(host.end, signal.SIGTERM)
    await lasting()
    host.start(clock())


async def stop(lab, host, lasting):
    host.process.send_signal(signal.SIGSTOP)
    await lasting()
    host.process.send_signal(signal.SIGCONT)


async def hang_disk(lab, host, lasting):
    await asyncio.to_thread(host.freeze)
    await lasting()
    host.thaw()


async def part(ways, lasting):
    for source, target in ways:
        source.cut(target)
    await lasting()
    for source, target in ways:
        source.mend(target)


def others(lab, host):
    return [other for other in lab.hosts if other is not host]


async def cut_off(lab, host, lasting):
    await part([way for other in others(lab, host) for way in [(host, other), (other, host)]], lasting)


async def cut_one_way(lab, host, lasting):
    await part(random.choice([[(host, other) for other in others(lab, host)], [(other, host) for other in others(lab, host)]]), lasting)


async def cut_one_link(lab, host, lasting):
    async def twice():
        await lasting()
        await lasting()

    # Nodes notice it only after 3 s, and what follows must have time to show.
    await part([(host, random.choice(others(lab, host)))], twice)


async def replace(lab, host, lasting):
    lab.lose(host)
    await lasting()
    await lab.add(host.disk)
    await lab.ask("POST /api/v1/cluster/leave", {"node": host.number})
    await lab.until("the lost node has left", lambda view: len(view["nodes"]) == len(lab.hosts))


FAULTS = [kill, stop, cut_off, hang_disk, cut_one_way, replace, cut_one_link, restart]


async def faults(lab, options):
    for _ in range(options.nodes):
        await lab.add("4G")
    await lab.whole()
    users = Users(lab, [f"q{number}" for number in range(options.nodes + 1)])
    for queue in users.queues:
        await lab.ask(f"PUT {queue.path}", {"max_queue_depth": 0, "max_attempts": 1000, "retry_delay_ms": 0})
    # It is named only afterwards, so that most queues are in other shards.
    await lab.ask(f"PUT {LETTERS}", {"max_queue_depth": 0, "max_attempts": 1000, "retry_delay_ms": 0})
    for queue in users.queues:
        await lab.ask(f"PATCH {queue.path}", {"dead_letter_queue": "letters"})
        queue.confirmed_at, users.rejects = time.monotonic(), True
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(users.collect(LETTERS))
        publishers = [tasks.create_task(users.publish(queue)) for queue in users.queues * 3]
        # The first queue has no worker before the end. So copies have a backlog to catch up with.
        for queue in users.queues[1:]:
            tasks.create_task(users.work(queue))
        due, count, slow = [], 0, []
        for _ in rounds(options):
            due = due or [fault for fault in random.sample(FAULTS, len(FAULTS)) if options.fault in (None, fault.__name__)]
            fault, view, seconds = due.pop(), await lab.whole(), random.uniform(0.5, 8)
            # Each host has an address of its own.
            fault = kill if fault is replace and len(lab.made) > 90 else fault
            owner = random.choice([shard["owner"] for shard in view["shards"] if shard["queues"]] + [view["meta"]["leader"]])
            host = next(host for host in lab.hosts if host.number == owner)
            await fault(lab, host, lambda: asyncio.sleep(seconds))
            await lab.whole()
            await lab.goes_on(lambda: {f"confirms of {queue.name}": len(queue.confirmed) for queue in users.queues})
            await asyncio.sleep(random.uniform(0.5, 2))
            gap = max(max(queue.longest_gap[0], time.monotonic() - queue.confirmed_at) for queue in users.queues)
            for queue in users.queues:
                queue.longest_gap = (0.0, 0.0)
            lab.say(f"{fault.__name__} of node {host.number} for {seconds:.1f} s: {gap:.1f} s without a confirm")
            count, slow = count + 1, [*slow, gap]
        users.publishes, users.rejects = False, False
        await asyncio.gather(*publishers)
        for _ in range(4):
            tasks.create_task(users.work(users.queues[0]))
        left, since = None, time.monotonic()
        while (now := sum(len(queue.waiting()) for queue in users.queues)) and time.monotonic() < since + 30:
            left, since = now, since if now == left else time.monotonic()
            await asyncio.sleep(0.5)
        users.works = False
    users.check_end()
    confirmed = sum(len(queue.confirmed) for queue in users.queues)
    letters = sum(len(queue.letters) for queue in users.queues)
    lab.say(f"{count} faults; {confirmed} confirmed messages and {letters} dead letters were all delivered; at most {max(slow):.1f} s without a confirm")
    if options.untimed:
        lab.say("not judged: the time without a confirm")
    assert options.untimed or max(slow) <= GAP_MAX, f"a queue confirmed nothing for more than {GAP_MAX} s"
