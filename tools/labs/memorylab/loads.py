"""Each thing that takes memory. A load fills the broker up to one bound of the manual, and later finishes what was accepted."""

import itertools
import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from random import Random
from typing import Any

from limited import PATIENCE, Client, Limited

Message = dict[str, Any]
HOUR_MS = 3_600_000
# The reasons of a receive that mean a bound.
CAPS = ("delayed_cap", "node_in_flight_cap", "in_flight_cap")
NO_LIMITS = {"max_queue_depth": 2_000_000, "max_delayed": 2_000_000, "max_dead": 0, "max_attempts": 0}
SCRIPT = 'function on_enqueue(msg) return { attributes = { job = msg.headers["job"] } } end'


def throttles(name: str, count: int = 1_000_000, per_ms: int = 24 * HOUR_MS) -> list[Message]:
    return [{"name": name, "key": [{"header": "job"}], "limits": [{"count": count, "per_ms": per_ms}]}]


class Load:
    """By default: publishes until the broker refuses, and in the end receives every confirmed message."""

    def __init__(self, limited: Limited, chance: Random) -> None:
        self.limited, self.chance, self.queue = limited, chance, type(self).__name__.lower()
        self.client = Client(limited, chance.randrange(3))
        self.unfinished: set[str] = set()
        self.count = 0
        self.client.ask("PUT", f"queue/{self.queue}", **NO_LIMITS | self.settings())

    def settings(self) -> Message:
        return {}

    def message(self, number: int) -> Message:
        return {"payload": "job", "headers": {"job": str(number)}}

    def publish(self, count: int = 1_000) -> bool:
        """Says whether all were stored."""
        results = self.client.publish(self.queue, map(self.message, range(self.count, self.count + count)))
        stored = [result["id"] for result in results if result["status"] < 300]
        refusals = {(result["status"], result.get("reason")) for result in results if result["status"] >= 300}
        assert refusals <= {(429, "memory"), (429, "queue_full")}, (self.queue, results[-1])
        self.unfinished.update(stored)
        self.count += len(stored)
        return not refusals

    def fill(self) -> None:
        while self.publish():
            pass

    def finish(self, messages: list[Message], verb: str = "ack", **fields: object) -> None:
        self.client.settle(self.queue, verb, messages, **fields)
        self.unfinished.difference_update(message["id"] for message in messages)

    def drain(self) -> None:
        last = time.monotonic()
        while self.unfinished:
            messages, reason = self.client.receive(self.queue, wait_ms=1_000)
            self.finish(messages)
            last = time.monotonic() if messages else last
            assert time.monotonic() < last + PATIENCE, f"{len(self.unfinished)} messages of {self.queue} do not come: {reason}"

    def purge(self) -> None:
        self.client.ask("POST", f"queue/{self.queue}/purge", dead=True)


class Worked(Load):
    """A worker takes the messages of a queue with a random mix of features, until the queue delivers no more."""

    def settings(self) -> Message:
        features: Message = {
            "result_retention_ms": HOUR_MS,
            "unique_key": [{"header": "job"}],
            "throttles": throttles(self.queue),
            "max_in_flight_per_key": 100_000,
            "on_enqueue": SCRIPT,
        }
        self.fields = [field for field in ("idempotency_key", "fairness_key", "priority") if self.chance.random() < 0.5]
        return {name: value for name, value in features.items() if self.chance.random() < 0.4}

    def message(self, number: int) -> Message:
        values = {"idempotency_key": str(number), "fairness_key": str(number % 5_000), "priority": number % 3}
        return super().message(number) | {field: values[field] for field in self.fields}

    def failure(self) -> Message:
        error = self.chance.randbytes(128).hex()
        return {"error": error, "trace": error * 32} if self.chance.random() < 0.1 else {"error": error}

    def work(self, messages: list[Message]) -> None:
        raise NotImplementedError

    def is_done(self) -> bool:
        return False

    def fill(self) -> None:
        while not self.is_done():
            messages, reason = self.client.receive(self.queue)
            if messages:
                self.work(messages)
            elif reason in CAPS or not self.publish():
                return


class Retries(Worked):
    def work(self, messages: list[Message]) -> None:
        # The first retries come back once the queue has its share. With an hour, the test could not finish them.
        self.are_back = messages[0]["attempts"] > 3
        self.client.settle(self.queue, "nack", messages, delay_ms=60_000, **self.failure())

    are_back = False

    def is_done(self) -> bool:
        return self.are_back


class Leases(Worked):
    def fill(self) -> None:
        self.held: list[list[Message]] = []
        super().fill()

    def work(self, messages: list[Message]) -> None:
        self.client.settle(self.queue, "extend", messages, progress=["x" * 200] * len(messages))
        self.held.append([{"id": message["id"], "receipt": message["receipt"]} for message in messages])

    def drain(self) -> None:
        for messages in self.held:
            self.finish(messages)
        super().drain()


class Dead(Worked):
    def work(self, messages: list[Message]) -> None:
        self.finish(messages, "reject", **self.failure())

    def is_done(self) -> bool:
        # Twice as many as fit into the queue's share of the memory.
        return self.count > self.limited.limit // 3 // 320

    def drain(self) -> None:
        self.client.ask("POST", f"queue/{self.queue}/purge", only="dead")
        super().drain()
        self.purge()


class Expired(Load):
    """More messages expire than memory has entries for."""

    def settings(self) -> Message:
        return {"message_ttl_ms": 1, "dead_letter_expired": True}

    def fill(self) -> None:
        while self.count < self.limited.limit // 6 // 320 * 1.1 and self.publish():
            pass

    def drain(self) -> None:
        self.purge()


class Reminders(Load):
    def message(self, number: int) -> Message:
        return {"payload": "", "delay_ms": 30_000}


class UniqueKeys(Load):
    def settings(self) -> Message:
        return {"unique_key": [{"header": "job"}]}


class Groups(Load):
    def settings(self) -> Message:
        return {"groups": True}

    def message(self, number: int) -> Message:
        return {"payload": "last step", "headers": {"plimsoll-group": json.dumps({"name": str(number), "size": 100, "keep": True})}}

    def drain(self) -> None:
        """The first groups get their members, and the others are purged."""
        self.unfinished = set(sorted(self.unfinished)[:20])
        for group in list(self.unfinished):
            members = [{"payload": "", "headers": {"plimsoll-member": f"{group}:{index}"}} for index in range(100)]
            when_there_is_room(lambda: self.client.publish(self.queue, members)[-1]["status"] < 300)  # noqa: B023
        super().drain()
        self.purge()


class Forgotten(Load):
    """What the broker forgets early has no refusal to end at. So this makes half as many again as fit into a part of the limit."""

    part, size = 1, 1

    def fill(self) -> None:
        while self.count < 1.5 * self.limited.limit / self.part / self.size and self.step():
            pass

    def step(self) -> bool:
        has_room = self.publish()
        self.purge()
        self.unfinished.clear()
        return has_room


class IdempotencyKeys(Forgotten):
    part, size = 8, 134

    def message(self, number: int) -> Message:
        return {"payload": "job", "idempotency_key": str(number)}


class WebhookIds(IdempotencyKeys):
    part = 16

    def settings(self) -> Message:
        return {"webhook": {"sender": "github", "secret": "secret", "remember_ms": 24 * HOUR_MS}}


class Results(Forgotten):
    part, size = 16, 30_000

    def settings(self) -> Message:
        return {"result_retention_ms": HOUR_MS}

    def step(self) -> bool:
        has_room = self.publish(100)
        for message in self.client.receive(self.queue)[0]:
            self.client.ask("POST", f"queue/{self.queue}/ack", receipt=message["receipt"], result="x" * self.size)
            self.unfinished.discard(message["id"])
        return has_room


class Buckets(Forgotten):
    """Each key gets its one delivery of the day, and its further messages wait in the index."""

    part, size = 8, 286 // 3

    def settings(self) -> Message:
        return {"throttles": throttles(self.queue, count=1)}

    def message(self, number: int) -> Message:
        return super().message(number // 3)

    def step(self) -> bool:
        has_room = self.publish()
        while messages := self.client.receive(self.queue)[0]:
            self.finish(messages)
        return has_room

    def drain(self) -> None:
        self.client.ask("PATCH", f"queue/{self.queue}", throttles=[])
        super().drain()


class Created(Load):
    """Things that are made one by one, until the broker refuses."""

    def create(self, number: int) -> bool:
        raise NotImplementedError

    def fill(self) -> None:
        self.count = next(number for number in itertools.count() if not self.create(number))


class Queues(Created):
    def create(self, number: int) -> bool:
        queue = f"queue-{number}"
        if not self.client.has_room_for("PUT", f"queue/{queue}"):
            return False
        if self.client.publish(queue, [{"payload": "job"}])[0]["status"] == 201:
            self.unfinished.add(queue)
        return True

    def drain(self) -> None:
        for queue in (f"queue-{number}" for number in range(self.count)):
            assert queue not in self.unfinished or self.client.receive(queue, wait_ms=60_000)[0], f"{queue} has lost its message"
            assert self.client.send(f"DELETE /api/v1/queue/{queue}").status in (200, 404)


class Schedules(Created):
    def create(self, number: int) -> bool:
        path = f"queue/{self.queue}/schedules/s{number}"
        return self.client.has_room_for("PUT", path, cron="0 0 29 2 *", message={"payload": "x" * 15_000})

    def drain(self) -> None:
        self.client.ask("DELETE", f"queue/{self.queue}")


class HeldKeys(Created):
    def create(self, number: int) -> bool:
        hold = {row: f"{number}-{row}" for row in range(1_000)}
        queue = f"queue/{self.queue}-{number // 10}"
        is_declared = self.client.has_room_for("PUT", queue)
        return is_declared and self.client.has_room_for("POST", f"{queue}/held-keys", holder=str(number), hold=hold)

    def drain(self) -> None:
        for number in range(self.count // 10 + 1):
            assert self.client.send(f"DELETE /api/v1/queue/{self.queue}-{number}").status in (200, 404)


class Bindings(Created):
    def create(self, number: int) -> bool:
        keys = [f"{number}.{index:0200}" for index in range(100)]
        bindings = [{"source": "all", "destination": {"queue": self.queue}, "key": key} for key in keys]
        return self.client.has_room_for("POST", "amqp/routing/add", exchanges={"all": {"durable": True}}, bindings=bindings)

    def drain(self) -> None:
        self.client.ask("POST", "amqp/routing/remove", exchanges={"all": {"durable": True}})


class Subscriptions(Created):
    """Each subscription has a message in flight, and reads ahead in a backlog that would not fit into the memory once for each."""

    def create(self, number: int) -> bool:
        subscription = {"subscription": {"topic": "topic"}, "max_attempts": 0}
        return self.client.has_room_for("PUT", "queue/topic", topic={}) and self.client.has_room_for(
            "PUT", f"queue/subscription-{number}", **subscription
        )

    def fill(self) -> None:
        super().fill()
        for _ in range(10 if self.count else 0):
            results = self.client.publish("topic", [{"payload": "x" * 32_000}] * 10)
            self.unfinished.update(result["id"] for result in results if result["status"] < 300)
        for number in range(self.count):
            self.client.ask("POST", f"queue/subscription-{number}/receive", lease_ms=5_000)

    def drain(self) -> None:
        published = self.unfinished
        for number in range(self.count):
            self.queue, self.unfinished = f"subscription-{number}", set(published)
            super().drain()


class Tokens(Created):
    def create(self, number: int) -> bool:
        return self.client.has_room_for("POST", "tokens", rights=["publish"], tenant=f"tenant-{number}", name=f"token-{number}")


class Bodies(Load):
    """Many publishers send large messages at once, and as many workers take them."""

    def settings(self) -> Message:
        return {"max_payload_bytes": 32 << 20}

    def crowd(self, act: Callable[[Client], None]) -> None:
        def run(number: int) -> None:
            with closing(Client(self.limited, number)) as client:
                act(client)

        with ThreadPoolExecutor(24) as pool:
            list(pool.map(run, range(24)))

    def fill(self) -> None:
        def publish(client: Client) -> None:
            response = client.send(f"POST /api/v1/queue/{self.queue}/messages", b"x" * (self.limited.limit // 16))
            if response.status != 429:
                self.unfinished.add(response.json()["id"])

        self.crowd(publish)
        self.count = len(self.unfinished)

    def drain(self) -> None:
        def work(client: Client) -> None:
            messages = client.receive(self.queue)[0]
            client.settle(self.queue, "ack", messages)
            self.unfinished.difference_update(message["id"] for message in messages)

        self.crowd(work)
        super().drain()


def when_there_is_room(attempt: Callable[[], bool]) -> None:
    end = time.monotonic() + PATIENCE
    while not attempt():
        assert time.monotonic() < end, "publishes stay refused"
        time.sleep(0.5)


ALL = (
    Retries, Leases, Dead, Expired, Reminders, UniqueKeys, Groups, IdempotencyKeys, WebhookIds, Results, Buckets, Queues, Schedules,
    HeldKeys, Bindings, Subscriptions, Tokens, Bodies,
)  # fmt: skip
