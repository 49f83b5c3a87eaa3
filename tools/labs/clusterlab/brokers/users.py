"""Publishers and workers that go to any node, and the books of what they were told."""

import asyncio
import contextlib
import json
import random
import time

from testkit import AsyncConnection

# A node that has not answered for so long is left for another.
PATIENCE = 1.0
LEASE_MS = 4_000


class NoAnswer(Exception):
    """The request may or may not have taken effect."""


class Caller:
    """One connection to each node."""

    def __init__(self, token):
        self.token, self.open = token, {}

    async def ask(self, host, line, body=b"", headers="", patience=PATIENCE):
        """The status, and the JSON of the answer."""
        if host.ip not in self.open:
            self.open[host.ip] = AsyncConnection(f"http://{host.ip}:7272", self.token)
        try:
            async with asyncio.timeout(patience):
                status, _, answer = await self.open[host.ip].send(line, body, headers)
        except (OSError, EOFError) as error:
            raise NoAnswer from error
        return status, json.loads(answer) if answer.startswith(b"{") else answer


class Queue:
    """The books of one queue. Messages are numbered by their publishers."""

    def __init__(self, name):
        self.name, self.path = name, f"/api/v1/queue/{name}"
        self.next = 0
        # The id that each confirmed message got, and that with which each was delivered.
        self.confirmed, self.delivered = {}, {}
        self.refused = set()
        # When each ack was confirmed.
        self.acked = {}
        # The messages whose reject was sent, those whose reject was confirmed, and the id of each in the dead-letter queue.
        self.may_die, self.rejected, self.letters = set(), set(), {}
        self.confirmed_at, self.longest_gap = time.monotonic(), (0.0, 0.0)

    def waiting(self):
        return self.confirmed.keys() - self.delivered.keys() | self.rejected - self.letters.keys()


def payload(queue, number):
    """Most are small. Each is known by its number."""
    size = 100_000 if number % 997 == 0 else 1_000 if number % 3 == 0 else 20
    return f"{queue.name} {number} ".ljust(size, chr(97 + number % 26))


class Users:
    def __init__(self, lab, names):
        self.lab, self.queues = lab, [Queue(name) for name in names]
        self.publishes, self.works, self.rejects = True, True, False

    def any_host(self):
        return random.choice([host for host in self.lab.hosts if host.process])

    async def publish(self, queue):
        """Every other message has a key, and is sent until it is confirmed. The others are sent once."""
        caller, host = Caller(self.lab.token), self.any_host()
        while self.publishes:
            number, queue.next = queue.next, queue.next + 1
            headers = f"Idempotency-Key: {number}\r\n" if number % 2 else ""
            if number % 50 == 0:
                headers += random.choice(["Plimsoll-Priority: 9\r\n", "Plimsoll-Delay-Ms: 300\r\n"])
            while True:
                try:
                    status, answer = await caller.ask(host, f"POST {queue.path}/messages", payload(queue, number).encode(), headers)
                except NoAnswer:
                    status, answer = 504, None
                assert status in (200, 201, 429, 503, 504), (queue.name, status, answer)
                if status < 300:
                    queue.confirmed[number], now = answer["id"], time.monotonic()
                    queue.longest_gap = max(queue.longest_gap, (now - queue.confirmed_at, now))
                    queue.confirmed_at = now
                    break
                others = [other for other in self.lab.hosts if other.process and other is not host]
                host = random.choice(others or [host])
                await asyncio.sleep(0.02)
                if number % 2 == 0:
                    if status != 504:
                        queue.refused.add(number)
                    break
            await asyncio.sleep(self.lab.pause)

    async def work(self, queue):
        """Receives at one node and acknowledges at another. Now and then it gives messages back, or rejects them."""
        caller = Caller(self.lab.token)
        while self.works:
            try:
                asked, ask = time.monotonic(), {"max": 32, "wait_ms": 200, "lease_ms": LEASE_MS}
                status, answer = await caller.ask(self.any_host(), f"POST {queue.path}/receive", ask)
                assert status in (200, 503, 504), (queue.name, status, answer)
                numbers = [self.check(queue, message, asked) for message in answer.get("messages", [])]
                if numbers:
                    verb = random.choices(["ack", "nack", "reject"], [88, 2, 10 * self.rejects])[0]
                    # A dead message gives up its key, so a repeated publish would rightly be stored. Such messages come again instead.
                    settled = {number: message["receipt"] for number, message in zip(numbers, answer["messages"])}
                    if verb == "reject" and any(number % 2 == 0 for number in numbers):
                        numbers = [number for number in numbers if number % 2 == 0]
                        queue.may_die.update(numbers)
                    elif verb == "reject":
                        verb = "ack"
                    receipts = {"receipts": [settled[number] for number in numbers]}
                    status, answer = await caller.ask(self.any_host(), f"POST {queue.path}/{verb}", receipts)
                    assert status in (200, 503, 504), (queue.name, status, answer)
                    for number, result in zip(numbers, answer.get("results", []) if verb != "nack" else []):
                        assert result != "foreign", f"{queue.name}: a node does not know the receipt of {number}"
                        if result == "done":
                            queue.acked.setdefault(number, time.monotonic())
                            queue.rejected.update([number] if verb == "reject" else [])
            except NoAnswer:
                pass
            await asyncio.sleep(0.02)

    async def collect(self, path):
        """Finishes dead letters at once, so that only an open transfer keeps their files."""
        caller, queues = Caller(self.lab.token), {queue.name: queue for queue in self.queues}
        while self.works:
            with contextlib.suppress(NoAnswer):
                _, answer = await caller.ask(self.any_host(), f"POST {path}/receive", {"max": 32, "wait_ms": 200, "lease_ms": LEASE_MS})
                for letter in answer.get("messages", []):
                    queue, number = queues[letter["dead_letter"]["queue"]], int(letter["payload"].split(" ")[1])
                    said = f"{queue.name}: dead letter {number}"
                    assert letter["payload"] == payload(queue, number) and number in queue.may_die, f"{said} was never rejected"
                    assert queue.letters.setdefault(number, letter["id"]) == letter["id"], f"{said} is stored twice"
                if answer.get("messages"):
                    await caller.ask(self.any_host(), f"POST {path}/ack", {"receipts": [letter["receipt"] for letter in answer["messages"]]})
                    continue
            await asyncio.sleep(0.05)

    def check(self, queue, message, asked):
        number = int(message["payload"].split(" ")[1])
        said = f"{queue.name}: message {number}"
        assert message["payload"] == payload(queue, number), f"{said} has changed"
        assert number not in queue.refused, f"{said} was refused, and is delivered"
        assert queue.delivered.setdefault(number, message["id"]) == message["id"], f"{said} is stored twice"
        assert queue.acked.get(number, asked) >= asked, f"{said} is delivered after its ack"
        return number

    def check_end(self):
        for queue in self.queues:
            assert not queue.waiting(), f"{queue.name}: {len(queue.waiting())} confirmed messages or dead letters were not delivered"
            assert not queue.refused & queue.delivered.keys(), f"{queue.name}: a refused message was delivered"
            assert all(queue.delivered[number] == id for number, id in queue.confirmed.items()), f"{queue.name}: an id has changed"
