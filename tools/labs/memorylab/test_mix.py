"""All features at their bounds, in a random order: the broker is never killed, restarts, drains, and takes publishes again."""

import os
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from random import Random

import loads
from limited import PATIENCE, Client, Limited
from testkit import until

SEED = int(os.environ.get("SEED", "1"))


class Mix(unittest.TestCase):
    def say(self, text):
        print(f"{time.monotonic() - self.begun:4.0f} s  {text}: {self.limited.summary()}", flush=True)

    def fill(self, mebibytes, nodes=1, kinds=loads.ALL):
        self.begun, self.limited, chance = time.monotonic(), Limited(self, mebibytes, nodes), Random(SEED + mebibytes + nodes)
        self.limited.require_tokens()
        self.healthy = loads.Load(self.limited, chance)
        self.healthy.publish()
        self.loads = [kind(self.limited, Random(chance.random())) for kind in chance.sample(kinds, len(kinds))]
        for load in [self.healthy, *self.loads]:
            self.addCleanup(load.client.close)

        def fill(load):
            load.fill()
            self.say(f"{load.count} {load.queue}")

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(fill, self.loads))
        self.healthy.drain()

    def drain(self):
        self.say("before the drain")
        with ThreadPoolExecutor(len(self.loads)) as pool:
            list(pool.map(lambda load: load.drain(), self.loads))
        loads.when_there_is_room(self.healthy.publish)
        self.healthy.drain()
        self.limited.check_alive()
        self.say("drained")

    def one_node(self, mebibytes):
        self.fill(mebibytes)
        self.limited.restart(self.limited.nodes)
        self.drain()

    def test_128_mib(self):
        self.one_node(128)

    def test_256_mib(self):
        self.one_node(256)

    def test_a_follower_takes_over_all_shards(self):
        # Every node has all bindings and tokens, so a takeover adds none. They would take most of the time.
        self.fill(256, nodes=3, kinds=[kind for kind in loads.ALL if kind not in (loads.Bindings, loads.Tokens)])
        client = Client(self.limited, 2)
        self.addCleanup(client.close)
        last = client.ask("GET", "cluster")["node"]
        for node in {1, 2, 3} - {last}:
            client.ask("POST", "cluster/drain", node=node)

        def leads_all():
            time.sleep(0.5)
            return all(shard["owner"] == last and not shard["trouble"] for shard in client.ask("GET", "cluster")["shards"])

        until(leads_all, PATIENCE)
        self.say("one node leads all shards")
        self.limited.restart(self.limited.nodes)
        until(leads_all, PATIENCE)
        self.drain()
