"""Seeded random programs, run against Plimsoll and RabbitMQ. Replies, deliveries and the contents of queues must be the same.

SEEDS is a range, such as 0:2000. ALLOWED has the rows of the manual's table that the programs steer around.
"""

import contextlib
import os
import random
import time
import zlib
from collections import Counter
from pathlib import Path

import pika
import rabbitmq
from case import Case, letters_to
from pika.exceptions import ChannelClosedByBroker, NackError, UnroutableError
from testkit import DEADLINE_SECONDS, until

ALLOWED = {
    "a rejected message is dropped if no dead-letter exchange routes it": "those are purged after each step",
    "a dead letter is dropped in a cycle, or if its new queue refuses it": "so are those",
    "a second declaration must repeat all arguments": "a name has the same arguments all through a program",
    "`basic.qos` applies to new consumers": "it is set when a channel opens",
    "`drop-head` drops the highest priority first": "no queue has both",
    "a quorum queue has two priorities, and serves them two to one": "it gets one message of each",
    "a dead letter with a new routing key still shows its `CC`": "only the keys in x-death are compared",
    "`x-death` omits a routing key that was once in `BCC`": "such keys are not compared",
    "`reject-publish-dlx` also passes on the dead letters of other queues": "such a queue gets none",
}
SINGLE = "x-single-active-consumer"
STEPS, TTL_MS = 30, 40
# The messages of "wait" expire, and "short" has a length.
WORK, QUEUES, EXCHANGES = ["a", "b", "c"], ["a", "b", "c", "wait", "short"], ["x", "y", "z"]


def brief(data):
    return data if len(data) < 100 else (len(data), zlib.crc32(data))


def shown(method, properties, body):
    headers = dict(properties.headers or {})
    deaths = [{name: value for name, value in death.items() if name != "time"} for death in headers.pop("x-death", [])]
    for death in deaths:
        headers.pop("CC", None)
        death["routing-keys"] = [key for key in death["routing-keys"] if key not in headers["blind"]]
    body, headers["trace"] = brief(body), brief(headers.get("trace", "").encode())
    return body, method.exchange, method.routing_key, method.redelivered, properties.priority, properties.expiration, headers, deaths


class Session:
    """A connection with one channel, which is opened again when it is closed."""

    def __init__(self, port, prefetch, got):
        self.connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, heartbeat=0))
        self.prefetch, self.got, self.probe = prefetch, got, self.connection.channel()
        self.open()

    def open(self, mode="confirm_delivery"):
        self.channel, self.held, self.consumers = self.connection.channel(), {}, {}
        getattr(self.channel, mode)()
        self.channel.basic_qos(prefetch_count=self.prefetch)

    def hold(self, queue, method, properties, body):
        self.got.setdefault(queue, []).append(shown(method, properties, body))
        self.held[queue, len(self.got[queue])] = method.delivery_tag

    def flush(self):
        """Returns when the channel's acks are taken."""
        self.channel.queue_declare("barrier", passive=True)
        while True:
            # pika raises the closes of earlier channels once more.
            with contextlib.suppress(ChannelClosedByBroker):
                return self.connection.process_data_events()

    def run(self, name, *arguments, **options):
        try:
            reply = (getattr(self, name, None) or getattr(self.channel, name))(*arguments, **options)
        except ChannelClosedByBroker as closed:
            self.open()
            return closed.reply_code
        except (NackError, UnroutableError) as error:
            return type(error).__name__
        return vars(reply.method) if isinstance(reply, pika.frame.Method) else reply

    def publish_large(self, exchange, key, body, header):
        properties = pika.BasicProperties(headers={"blind": [], "trace": "t" * header})
        self.channel.basic_publish(exchange, key, random.Random(body).randbytes(body), properties, mandatory=True)

    def get(self, queue, no_ack):
        got = self.channel.basic_get(queue, no_ack)
        if got[0] and not no_ack:
            self.hold(queue, *got)
        return got[0] and (shown(*got), got[0].message_count)

    def consume(self, queue, **options):
        self.consumers[queue] = self.channel.basic_consume(queue, lambda _, *got: self.hold(queue, *got), **options)

    def cancel(self, queue):
        self.channel.basic_cancel(self.consumers.pop(queue))

    def settle(self, how, which, **options):
        getattr(self.channel, how)(self.held.pop(which), **options)
        self.flush()

    def ack_all(self):
        self.channel.basic_ack(max(self.held.values()), multiple=True)
        self.held = {}
        self.flush()

    def reopen(self, *mode):
        self.channel.close()
        self.open(*mode)

    def end_transaction(self, how):
        """Gives the bodies that are returned."""
        returned = []
        self.channel.add_on_return_callback(lambda *got: returned.append(got[-1]))
        getattr(self.channel, how)()
        self.flush()
        return sorted(returned)

    def counts(self, queue):
        try:
            declared = self.probe.queue_declare(queue, passive=True).method
            return declared.message_count, declared.consumer_count
        except ChannelClosedByBroker as closed:
            self.probe = self.connection.channel()
            return closed.reply_code


class Program:
    def __init__(self, case, seed):
        self.case, self.random, self.prefix, self.lines = case, random.Random(seed), f"p{seed}.", []
        self.prefetch, self.got = self.pick(0, 1, 3), [{}, {}]
        self.sessions = [self.connect(), self.connect()]
        self.kinds = {self.name(of): self.exchange() for of in EXCHANGES}
        self.flags = {self.name(of): self.queue(of) for of in QUEUES}
        # Who has declared each queue, and its ready messages and consumers.
        self.owners, self.counts, self.bindings = {}, {}, []

    def pick(self, *choices):
        return self.random.choice(choices)

    def chance(self, share):
        return self.random.random() < share

    def name(self, *choices):
        return self.prefix + self.pick(*choices)

    def connect(self):
        return [Session(port, self.prefetch, got) for port, got in zip((self.case.port, self.case.peer), self.got, strict=True)]

    def exchange(self):
        arguments = {"alternate-exchange": self.name(*EXCHANGES)} if self.chance(0.2) else {}
        kind = self.pick("direct", "fanout", "topic", "headers")
        return {"exchange_type": kind, "durable": self.chance(0.5), "auto_delete": self.chance(0.15), "arguments": arguments}

    def queue(self, short):
        arguments = {}
        if short == "short":
            overflow = self.pick("drop-head", "drop-head", "reject-publish")
            arguments = {"x-max-length": self.pick(0, 1, 2) if overflow == "drop-head" else self.pick(1, 2), "x-overflow": overflow}
        elif short in WORK and self.chance(0.5):
            arguments = {SINGLE: True}
        if self.chance(0.7):
            arguments["x-dead-letter-exchange"] = self.pick("", self.name(*EXCHANGES))
            arguments |= {"x-dead-letter-routing-key": self.name(*WORK, "wait")} if self.chance(0.6) else {}
        arguments |= {"x-message-ttl": TTL_MS} if short == "wait" else {"x-max-priority": self.pick(3, 10, 255)} if short == "c" else {}
        return {"durable": self.chance(0.7), "exclusive": self.chance(0.1), "auto_delete": self.chance(0.2), "arguments": arguments}

    def both(self, who, name, *arguments, **options):
        self.lines.append(f"{who} {name} {arguments} {options}")
        ours, theirs = (session.run(name, *arguments, **options) for session in self.sessions[who])
        self.lines[-1] += f" -> {theirs}"
        self.case.assertEqual(ours, theirs, "Plimsoll's reply, then RabbitMQ's")
        self.case.played[name] += 1
        if isinstance(ours, int):
            self.case.played[ours] += 1
        if isinstance(ours, int) or not name.startswith(("exchange_", "queue_declare", "queue_bind", "queue_unbind")):
            self.rest()
        return ours

    def is_busy(self):
        """Whether Plimsoll still has messages to expire or to pass on."""
        queues = self.case.http.send(f"GET /api/v1/queue?prefix={self.prefix}").json()["queues"]
        self.dead = [of["name"] for of in queues if of["messages"]["dead"] and self.has_letters(of["name"])]
        moves = not all(b'"dead_letters":[{' in self.case.http.send(f"GET /api/v1/queue/{name}/explain").body for name in self.dead)
        return moves or any(of["messages"]["ready"] for of in queues if of["name"].endswith("wait"))

    def has_letters(self, queue):
        return "x-dead-letter-exchange" in self.flags[queue]["arguments"]

    def state(self, side):
        counts = {queue: self.sessions[who][side].counts(queue) for queue, who in self.owners.items()}
        for pair in self.sessions:
            if pair[side].consumers:
                pair[side].flush()
        return counts, self.got[side], [sorted(pair[side].held) for pair in self.sessions]

    def rest(self):
        """Waits until both brokers have come to rest in the same state."""
        end = time.monotonic() + DEADLINE_SECONDS
        while True:
            until(lambda: not self.is_busy())
            theirs, ours = self.state(1), self.state(0)
            if ours == theirs and ours[0].get(self.prefix + "wait", 404) in (404, (0, 0)):
                break
            if time.monotonic() > end:
                self.case.assertEqual(ours, theirs, "Plimsoll's state, then RabbitMQ's")
                self.case.fail("neither broker lets its messages expire")
            time.sleep(0.01)
        for name in self.dead:
            self.case.played["dead letters that stay"] += 1
            self.case.http.send(f"POST /api/v1/queue/{name}/purge", {"only": "dead"})
        self.counts = {queue: of for queue, of in ours[0].items() if of != 404}
        self.owners = {queue: self.owners[queue] for queue in self.counts}

    def declare(self, who, queue=None):
        queue = queue or self.name(*QUEUES)
        other = {"auto_delete": True} if self.chance(0.05) else {}
        if isinstance(self.both(who, "queue_declare", queue, **self.flags[queue] | other), dict):
            self.owners[queue] = who

    def declare_exchange(self, who, name=None):
        name = name or self.name(*EXCHANGES)
        self.both(who, "exchange_declare", name, **self.kinds[name] | ({"exchange_type": "fanout"} if self.chance(0.1) else {}))

    def bind(self, who):
        kind, names = ("exchange", EXCHANGES) if self.chance(0.2) else ("queue", QUEUES)
        source, key = self.name(*EXCHANGES), self.pick(self.name(*QUEUES, "*"), self.pick("#", "*.a", "#.b.#", ""))
        matched = {"x-match": self.pick("all", "any"), "n": self.pick(1, 2), "t": "u"}
        self.bindings.append((kind, self.name(*names), source, key, matched if self.kinds[source]["exchange_type"] == "headers" else {}))
        self.both(who, f"{kind}_bind", *self.bindings[-1][1:])

    def unbind(self, who):
        kind, *binding = self.pick(*self.bindings)
        self.both(who, f"{kind}_unbind", *binding)

    def publish(self, who):
        exchange, (key, *more) = self.pick("", self.name(*EXCHANGES)), self.random.sample(list(self.flags), 3)
        copies = {header: [of] for header, of in zip(("CC", "BCC"), more, strict=True) if self.chance(0.15)}
        # Elsewhere its end would race with a consumer.
        expiration = "5" if key.endswith("wait") and not exchange and not copies else "600000"
        properties = pika.BasicProperties(priority=self.pick(None, 1, 2, 9, 10, 11), expiration=self.pick(None, expiration))
        properties.headers = {"n": self.pick(1, 2), "t": self.pick("u", "v"), "blind": copies.get("BCC", [])} | copies
        self.both(who, "basic_publish", exchange, key, str(len(self.lines)), properties, self.chance(0.3))

    def publish_large(self, who):
        body = self.pick(1, 300_000, 300_000, 1_100_000, 4_000_000, 16 << 20, (16 << 20) + 1)
        self.both(who, "publish_large", self.pick("", self.name(*EXCHANGES)), self.name(*WORK), body, self.pick(1, 20_000, 128_000))

    def expire(self, who):
        """Publishes do not keep a queue."""
        queue = self.name("unused")
        self.both(who, "queue_declare", queue, auto_delete=self.chance(0.5), arguments={"x-expires": 200})
        for session in self.sessions[who]:
            until(lambda session=session: session.run("basic_publish", "", queue, b"", mandatory=True) == "UnroutableError")
        self.both(who, "queue_declare", queue, passive=True)

    def overflow(self, who):
        for _ in range(3):
            self.both(who, "basic_publish", "", self.name("short"), str(len(self.lines)), pika.BasicProperties(headers={"blind": []}))

    def divert(self, who):
        """This queue gets no dead letters, because they would wait for it."""
        queue, arguments = self.name("diverts"), {"x-max-length": 1, "x-overflow": "reject-publish-dlx"}
        self.both(who, "queue_declare", queue, arguments=arguments | letters_to(self.name(*WORK)))
        for _ in range(2):
            self.both(who, "basic_publish", "", queue, str(len(self.lines)), pika.BasicProperties(headers={"blind": []}))
        self.both(who, "queue_delete", queue)

    def quorum(self, who):
        queue = self.name("quorum")
        self.both(who, "queue_declare", queue, durable=True, arguments={"x-queue-type": "quorum"})
        for priority in (self.pick(None, 0, 4), self.pick(5, 10, 200)):
            self.both(who, "basic_publish", "", queue, str(priority), pika.BasicProperties(priority=priority))
        self.case.assertEqual(*(of.channel.basic_get(queue, True)[2] for of in self.sessions[who]))
        for session in self.sessions[who]:
            session.run("queue_delete", queue)

    def get(self, who):
        queue = self.pick(self.name(*QUEUES), *[queue for queue, (ready, _) in self.counts.items() if ready] * 3)
        self.both(who, "get", queue, self.chance(0.2))

    def consume(self, who):
        """A queue has one active consumer at most, because neither broker promises which of two gets a message."""
        queue = self.name(*WORK, "short")
        if queue in self.sessions[who][0].consumers:
            self.both(who, "cancel", queue)
        elif SINGLE in self.flags[queue]["arguments"]:
            for one in (who, 1 - who):
                if queue not in self.sessions[one][0].consumers:
                    self.both(one, "consume", queue, exclusive=self.chance(0.05))
        elif not self.counts.get(queue, (0, 0))[1]:
            self.both(who, "consume", queue)

    def settle(self, who):
        who = who if self.sessions[who][0].held else 1 - who
        if not (held := sorted(self.sessions[who][0].held)):
            self.get(who)
        elif self.chance(0.1):
            self.both(who, "ack_all")
        elif self.chance(0.2):
            self.both(who, "settle", "basic_ack", self.pick(*held))
        else:
            self.both(who, "settle", self.pick("basic_nack", "basic_reject"), self.pick(*held), requeue=self.chance(0.3))

    def transactions(self, who):
        """A rejection is alone in its transaction, because its letter would race with the publishes."""
        self.reopen(who, "tx_select")
        for _ in range(3):
            self.get(who)
            held = sorted(self.sessions[who][0].held)
            if held and self.chance(0.4):
                self.both(who, "settle", "basic_nack", self.pick(*held), requeue=self.chance(0.5))
            else:
                for queue in (self.name(*WORK), self.name(*WORK, "none")):
                    self.both(who, "basic_publish", "", queue, str(len(self.lines)), pika.BasicProperties(headers={"blind": []}), True)
                if held:
                    self.both(who, "ack_all")
            self.both(who, "end_transaction", self.pick("tx_commit", "tx_commit", "tx_rollback"))
        self.reopen(who)

    def delete(self, who):
        match self.pick("queue", "exchange", "messages"):
            case "queue":
                self.both(who, "queue_delete", self.name(*QUEUES), if_unused=self.chance(0.3), if_empty=self.chance(0.3))
            case "exchange":
                self.both(who, "exchange_delete", self.name(*EXCHANGES), if_unused=self.chance(0.5))
            case "messages":
                self.both(who, "queue_purge", self.name(*QUEUES))

    def hand_over(self, who):
        """pika cancels a channel's consumers just before it closes the channel. The next active consumer would race with that close."""
        for queue in sorted(self.sessions[who][0].consumers):
            if SINGLE in self.flags[queue]["arguments"]:
                self.both(who, "cancel", queue)

    def reopen(self, who, *mode):
        self.hand_over(who)
        self.both(who, "reopen", *mode)

    def close(self, who):
        if self.chance(0.6):
            return self.reopen(who)
        self.hand_over(who)
        self.lines.append(f"{who} reconnect")
        for session in self.sessions[who]:
            session.connection.close()
        self.sessions[who] = self.connect()
        self.rest()

    def run(self):
        for queue in self.flags:
            self.declare(0, queue)
        for name in self.kinds:
            self.declare_exchange(0, name)
        weights = {self.publish: 20, self.settle: 12, self.get: 6, self.consume: 5, self.bind: 3, self.declare: 3, self.delete: 3}
        weights |= {self.close: 2, self.unbind: 1, self.declare_exchange: 1, self.expire: 0.3, self.transactions: 1.5}
        weights |= {self.overflow: 2, self.divert: 0.5, self.quorum: 0.3, self.publish_large: 2}
        for step in [self.bind] * 5 + self.random.choices(list(weights), list(weights.values()), k=STEPS):
            step(self.pick(0, 0, 1))
        for who in (0, 1):
            self.reopen(who)
        for queue, who in self.owners.items():
            ours, theirs = ([of.get(queue, True) for _ in range(self.counts[queue][0])] for of in self.sessions[who])
            self.case.assertEqual(ours, theirs, f"what {queue} holds in Plimsoll, then in RabbitMQ")

    def clean_up(self):
        for side in (0, 1):
            for queue, who in self.owners.items():
                self.sessions[who][side].run("queue_delete", queue)
            for name in self.kinds:
                self.sessions[0][side].run("exchange_delete", name)
            for pair in self.sessions:
                pair[side].connection.close()


class Differential(Case):
    maxDiff = None

    def test_the_manual_names_each_allowed_difference(self):
        manual = (Path(__file__).parents[2] / "docs/reference/rabbitmq.md").read_text()
        self.assertEqual([row for row in ALLOWED if f"\n| {row} |" not in manual], [])

    def test_random_programs(self):
        self.peer, self.played = rabbitmq.start(self), Counter()
        self.http = self.enterContext(contextlib.closing(self.broker.connect()))
        for port in (self.port, self.peer):
            self.channel("barrier", port=port).connection.close()
        # RabbitMQ listens before its start is over, and until then calls no queue empty.
        probe = Session(self.peer, 0, {})
        until(lambda: probe.run("queue_declare", "probe") and probe.run("queue_delete", "probe", if_empty=True) != 406, 180)
        probe.connection.close()
        for seed in range(*map(int, os.environ.get("SEEDS", "0:50").split(":"))):
            program = Program(self, seed)
            with self.subTest(seed=seed):
                try:
                    program.run()
                except AssertionError as error:
                    raise AssertionError("\n".join([*program.lines, str(error)])) from None
            program.clean_up()
        print(dict(self.played))
