"""One node's disk fills up. Only the shards with a copy there are limited, and only until that copy is out of sync."""

import asyncio
import time

from testkit import comes_true, noise_text

MIB = 1 << 20


def copies_on(view, node):
    return [copy for shard in view["shards"] for copy in shard["copies"] if copy["node"] == node]


async def small_disk(lab, options):
    lab.flags = ["--set", f"cluster.sync_after={options.sync_after}s"]
    for disk in [None, None, "600M"]:
        await lab.add(disk)
    await lab.whole()
    await lab.add(None)
    small = lab.hosts[2]
    # The first two queues are in shards 1 and 2. A copy of the second moves away from the small node.
    for name in ["there", "elsewhere"]:
        await lab.ask(f"PUT /api/v1/queue/{name}", {"max_queue_depth": 0})
    await lab.ask("POST /api/v1/cluster/move", {"shard": 2, "from": 3, "to": 4})
    await lab.until("the copy has moved", lambda view: [copy["node"] for copy in view["shards"][2]["copies"]] == [1, 2, 4])
    stored = {"there": 0, "elsewhere": 0}

    async def publish(name, expected=(201,), size=1_000):
        answer = await lab.ask(f"POST /api/v1/queue/{name}/messages", noise_text(size).encode(), expected=expected)
        stored[name] += "id" in answer
        return answer

    async def waits(name):
        return [why["reason"] for why in (await lab.ask(f"GET /api/v1/queue/{name}/explain"))["publish"]]

    async def until_publishes_wait_for(*reasons):
        """The shard's owner learns of a change later than the view shows it."""

        async def has_learnt():
            return await waits("there") == list(reasons)

        assert await comes_true(has_learnt), (reasons, await waits("there"))

    async def fill(free, level):
        small.leave_free(free)
        await lab.until(f"node 3 is at {level}", lambda view: view["nodes"][2]["level"] == level)
        await until_publishes_wait_for("delayed" if level == "soft" else "disk")
        lab.say(f"node 3 is at {level}")

    await publish("there")
    disk = (await lab.ask("GET /api/v1/node", host=small))["data"][0]["disks"][0]
    soft, hard, reserve = (disk[f"{level}_bytes"] for level in ["soft", "hard", "reserve"])
    await fill(reserve // 2, "reserve")
    refused = await publish("there", expected=(429,))
    assert refused["reason"] == "disk" and "node 3" in refused["message"], refused
    await publish("elsewhere")
    got = await lab.ask("POST /api/v1/queue/there/receive")
    assert (await lab.ask("POST /api/v1/queue/there/ack", {"receipt": got["messages"][0]["receipt"]}))["result"] == "done"
    stored["there"] -= 1
    lab.say(f"its shard refuses publishes ({refused['message']}); acks, and the other shard, go on")
    await fill((soft + 3 * hard) // 4, "soft")
    assert await waits("there") == ["delayed"] and await waits("elsewhere") == [], (await waits("there"), await waits("elsewhere"))
    await publish("there")
    lab.say("its shard slows publishes; the other does not")
    await fill(reserve // 2, "reserve")
    begun = time.monotonic()
    await lab.until("its copies are out of sync", lambda view: not any(copy["in_sync"] for copy in copies_on(view, 3)))
    await until_publishes_wait_for()
    lab.say(f"its copies are out of sync after {time.monotonic() - begun:.0f} s")
    # More than it could take, and than the others keep in the log of their group.
    for _ in range(400):
        await publish("there", size=250_000)
    lab.say("its shard has taken 100 MB without it")
    small.leave_free(None)
    await lab.until("its copies are in sync", lambda view: all(copy["in_sync"] for copy in copies_on(view, 3)), seconds=120)
    lab.say("space is back, and its copies are in sync")
    # The copy that has caught up is all that is left to serve them.
    for node in [1, 2, 4]:
        await lab.ask("POST /api/v1/cluster/drain", {"node": node})
    await lab.until("node 3 owns the shard", lambda view: view["shards"][1]["owner"] == 3)
    while messages := (await lab.ask("POST /api/v1/queue/there/receive", {"max": 32}, small))["messages"]:
        await lab.ask("POST /api/v1/queue/there/ack", {"receipts": [message["receipt"] for message in messages]})
        stored["there"] -= len(messages)
    assert stored["there"] == 0, f"{stored['there']} messages are missing on node 3"
    lab.say("it delivers all messages")
    for node in [1, 2, 4]:
        await lab.ask("POST /api/v1/cluster/activate", {"node": node})
    # This time the backlog itself fills it. It is sent nothing then, and must still free what the others free.
    small.leave_free(soft + 50 * MIB)
    while (await lab.ask("GET /api/v1/cluster"))["nodes"][2]["level"] != "reserve":
        # Its shard is slowed meanwhile, for each publish by itself.
        await asyncio.gather(*(publish("there", expected=(201, 429, 503, 504), size=250_000) for _ in range(8)))
    await lab.until("its copies are out of sync", lambda view: not any(copy["in_sync"] for copy in copies_on(view, 3)))
    lab.say("a backlog has filled it")
    await lab.ask("POST /api/v1/queue/there/purge")
    await lab.until("its copies are in sync", lambda view: all(copy["in_sync"] for copy in copies_on(view, 3)), seconds=120)
    lab.say("the backlog is gone, and its copies are in sync")
