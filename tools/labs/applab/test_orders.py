"""Orders through the outbox, while web processes, relays, brokers and the database are killed. SEED chooses the times and victims."""

import os
import random
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing
from signal import SIGKILL

import psycopg
from application import Application, worker_command
from case import Case
from postgres import Postgres

PLIMSOLL, SEED = os.environ["PLIMSOLL"], int(os.environ.get("SEED", 1))
COMMANDS = {"python": [sys.executable, "app_orders.py"], "node": ["node", f"{os.environ['NODE_PROJECT']}/app_orders.mjs"]}
# Each takes every fourth order.
WEBS = ("python", "node", "python", "node")
VICTIMS = ("web", "web", "relay", "relay", "broker", "database")


def steps_of(number):
    return ["charge", "receipt", *(["pick", "pack", "ship"] if number % 25 < 2 else [])]


class Orders(Case):
    def sql(self, text):
        with psycopg.connect(host=self.database.host, user="shop", dbname="postgres") as connection:
            cursor = connection.execute(text)
            return cursor.description and [value for (value,) in cursor]

    def answered(self):
        return [number for step, number in self.shop.noted() if step == "answered"]

    def start_web(self, nth):
        """It repeats the order that it has not answered, as a customer would."""
        first = max((number + len(WEBS) for number in self.answered() if number % len(WEBS) == nth), default=nth)
        self.shop.start(f"web {nth}", *COMMANDS[WEBS[nth]], *map(str, (first, len(WEBS), self.orders)), PAUSE=str(self.pause))

    def start_relay(self, nth):
        self.shop.start(f"relay {nth}", PLIMSOLL, "relay", "--database", "postgres://")

    def start_own_workers(self):
        for framework in COMMANDS:
            *command, _processes = worker_command(framework, "", "", "app_orders")
            self.shop.start(f"{framework} worker", *command, "--concurrency=16")

    def kill(self, victim):
        away = self.random.uniform(0, 0.5)
        if victim == "database":
            self.database.kill()
            time.sleep(away)
            self.database.start()
        elif victim == "broker":
            self.brokers.stop(nth := self.random.randrange(len(self.brokers.nodes)), SIGKILL)
            time.sleep(away)
            self.brokers.nodes[nth].start()
            self.brokers.wait_until_ready(nth)
        elif victim == "web":
            self.shop.kill(f"web {(nth := self.random.randrange(len(WEBS)))}")
            self.start_web(nth)
        else:
            for nth in self.random.choice([[0], [1], [0, 1]]):
                self.shop.kill(f"relay {nth}")
                self.start_relay(nth)

    def take_orders(self, nodes, orders, rounds, pause, works_later=False):
        """Each round kills all victims. Each kill comes when a random number of orders is answered."""
        self.database = self.stack.enter_context(closing(Postgres("orders through the outbox")))
        self.orders, self.pause, self.random = orders, pause, random.Random(SEED)
        schema = subprocess.run([PLIMSOLL, "relay", "--schema"], check=True, capture_output=True, text=True).stdout
        self.sql(f"{schema} CREATE TABLE orders (number integer PRIMARY KEY)")
        with self.running(nodes):
            self.shop = Application("shop", "python", 0, lambda: self.brokers.login(None) | self.database.environment)
            self.applications.append(self.stack.enter_context(closing(self.shop)))
            if not works_later:
                self.start_own_workers()
            for nth in range(2):
                self.start_relay(nth)
            for nth in range(len(WEBS)):
                self.start_web(nth)
            victims = [victim for _ in range(rounds) for victim in self.random.sample(VICTIMS, len(VICTIMS))]
            moments = sorted(self.random.sample(range(orders // 10, orders * 4 // 5), len(victims)))
            for victim, moment in zip(victims, moments, strict=True):
                self.wait_for_orders(moment, f"{victim} is killed")
                self.kill(victim)
            if works_later:
                self.start_own_workers()
            self.wait_for_orders(orders, "all orders are answered")
            self.wait("the outbox is empty", lambda: self.sql("SELECT 'row ' || id FROM plimsoll_outbox ORDER BY id LIMIT 1"))
            # The notes show the progress, because a busy cluster sometimes lists a queue without its counts.
            self.wait("the queues are empty", lambda: [f"{len(self.shop.noted())} notes"] if any(self.brokers.backlogs().values()) else [])
            self.check()

    def wait_for_orders(self, count, then):
        self.wait(f"{count} orders: {then}", lambda: [f"{done} orders"] if (done := len(self.answered())) < count else [])

    def check(self):
        committed = self.sql("SELECT number FROM orders ORDER BY number")
        self.assertEqual(committed, [number for number in range(self.orders) if number // len(WEBS) % 10])
        # A job notes its step with its message's id, so a second delivery adds only a time.
        runs = {note: times for note, times in self.shop.times().items() if note[0] != "answered"}
        stored = Counter((step.partition(":")[0], number) for step, number in runs)
        owed = Counter((step, number) for number in committed for step in steps_of(number))
        self.assertEqual({"lost": owed - stored, "too many": stored - owed}, {"lost": {}, "too many": {}})
        again = sum(len(times) - 1 for times in runs.values())
        self.say(f"{len(committed)} committed orders have their {len(runs)} jobs once; {again} deliveries were repeated")


class Few(Orders):
    def test_one_broker(self):
        # A delivery that a kill cuts off would make the gate wait for its lease.
        self.take_orders(nodes=1, orders=600, rounds=1, pause=0.03, works_later=True)


class Many(Orders):
    def test_one_broker(self):
        self.take_orders(nodes=1, orders=10_000, rounds=10, pause=0.025)

    def test_three_brokers(self):
        self.take_orders(nodes=3, orders=10_000, rounds=10, pause=0.05)
