"""Large messages on their way in and out: over AMQP, over HTTP and as webhooks."""

import base64
import hmac
import http.client
import json
import os
import socket
import struct
import subprocess
from contextlib import closing, suppress
from urllib.parse import urlsplit

import pika
from case import OPEN, Case, frame, letters_to, method, take
from pika.exceptions import UnroutableError
from testkit import DEADLINE_SECONDS, NDJSON, until

MIB = 1 << 20
HOOK = {"sender": "github", "secret": "s"}


def publish_head(channel, queue, size):
    return method(channel, pika.spec.Basic.Publish(routing_key=queue)) + frame(2, channel, struct.pack(">HHQH", 60, 0, size, 0))


def signed(body):
    return f"X-Hub-Signature-256: sha256={hmac.new(b's', body, 'sha256').hexdigest()}\r\nX-GitHub-Delivery: {len(body)}\r\n"


def read_until(raw, wanted):
    got = b""
    while wanted not in got:
        got += (more := raw.recv(4_096))
        assert more, got
    return got


class Large(Case):
    body = os.urandom(MIB + 1)

    def assertBody(self, got):
        self.assertTrue(got == self.body, f"{len(got)} other bytes")

    def announce(self, path, size, headers="", source="127.0.0.1"):
        """Sends only the head of a request."""
        address = "127.0.0.1", urlsplit(self.broker.url).port
        raw = self.enterContext(socket.create_connection(address, DEADLINE_SECONDS, (source, 0)))
        headers += f"Host: localhost\r\nExpect: 100-continue\r\nContent-Length: {size}\r\n"
        raw.sendall(f"POST /api/v1/{path} HTTP/1.1\r\n{headers}\r\n".encode())
        return raw

    def assertNeverFits(self, raw, limit):
        response = read_until(raw, b"}\n").decode()
        self.assertRegex(response, f"(?s)^HTTP/1.1 413 .*{limit}")
        self.assertNotIn("retry", response.lower())


class Ways(Large):
    def test_copies_letters_and_returns_are_whole(self):
        channel, other = self.channel("letters"), self.channel()
        channel.queue_declare("jobs", durable=True, arguments=letters_to("letters"))
        other.queue_declare("mine", exclusive=True)
        for queue in ("jobs", "mine"):
            other.queue_bind(queue, "amq.fanout")
        channel.basic_publish("amq.fanout", "", self.body, pika.BasicProperties(headers={"trace": "t" * 130_000}))
        for on, queue in [(channel, "jobs"), (other, "mine"), (other, "letters")]:
            delivery, properties, body = take(on, queue)
            self.assertBody(body)
            self.assertEqual(len(properties.headers["trace"]), 130_000)
            on.basic_reject(delivery.delivery_tag, requeue=False)
        with self.assertRaises(UnroutableError) as returned:
            channel.basic_publish("", "none", self.body, mandatory=True)
        self.assertBody(returned.exception.messages[0].body)

    def test_a_queue_raises_the_limit_of_http_in_each_encoding(self):
        self.broker.ask("PUT", "queue/usual")
        self.broker.ask("PUT", "queue/q", max_payload_bytes=len(self.body))
        self.assertEqual(self.broker.send("PATCH /api/v1/queue/q", {"max_payload_bytes": 32 * MIB + 1}).status, 400)
        self.restart()
        self.assertNeverFits(self.announce("queue/usual/messages", 262_145), "max_payload_bytes")
        self.assertNeverFits(self.announce("queue/q/messages", len(self.body) + 1), "max_payload_bytes")
        self.broker.send("POST /api/v1/queue/q/messages", self.body).expect_success()
        self.broker.send("POST /api/v1/queue/q/messages", {"payload_base64": base64.b64encode(self.body).decode()}, NDJSON).expect_success()
        for queue, status in [("q", 200), ("usual", 413)]:
            fields = json.dumps({"queue": queue}).encode()
            frames = struct.pack("<II", len(fields), len(self.body)) + fields + self.body
            response = self.broker.send("POST /api/v1/messages", frames, "Content-Type: application/vnd.plimsoll.frames\r\n")
            self.assertEqual(response.status, status)
        with closing(http.client.HTTPConnection(urlsplit(self.broker.url).netloc)) as chunked:
            chunked.request("POST", "/api/v1/queue/q/messages", iter([self.body]))
            self.assertEqual(chunked.getresponse().status, 201)
        for page in ("message?name=q&id=1", "queue?name=q"):
            self.assertRegex(self.broker.send(f"GET /ui/{page}").body, rb"The payload has [^K]{1,80}MiB")
        self.assertBody(base64.b64decode(self.broker.ask("POST", "queue/q/receive", wait_ms=20_000)["messages"][0]["payload_base64"]))
        for _ in range(3):
            self.assertBody(take(self.channel(), "q")[2])

    def test_the_command_publishes_and_receives(self):
        self.command("queue", "declare", "q", f"max_payload_bytes={32 * MIB}")
        publish = [os.environ["PLIMSOLL"], "queue", "publish", "q", "-", "--payload-max=32MiB", "--url", self.broker.url]
        subprocess.run(publish, input=self.body, check=True, stdout=subprocess.DEVNULL)
        self.assertBody(base64.b64decode(json.loads(self.command("queue", "receive", "q", "--json"))["payload_base64"]))

    def test_a_webhook_needs_no_setting_but_a_signature(self):
        self.broker.ask("PUT", "queue/q", webhook=HOOK)
        read_until(self.announce("webhook/q", MIB), b"HTTP/1.1 403")
        for over, status in [(b"", 403), (self.body, 200)]:
            self.assertEqual(self.broker.send("POST /api/v1/webhook/q", self.body, signed(over)).status, status)
        self.assertBody(take(self.channel(), "q")[2])
        self.assertNeverFits(self.announce("webhook/q", 32 * MIB + 1, signed(b"")), "33554432")


class Starts(Large):
    def test_pages_and_a_status_read_only_the_start_of_a_payload(self):
        self.channel("q").basic_publish("", "q", ("a" + "\U0001f600" * MIB).encode())
        page = self.broker.send("GET /ui/queue?name=q").body
        self.assertEqual((page.count(b"The payload has 4"), b"whole-bytes" in page, b"base64" in page), (1, False, False))
        for path in ("ui/queue?name=q", "ui/message?name=q&id=1", "api/v1/queue/q/messages/1/result", "api/v1/queue/q/messages/1/trace"):
            before = self.bytes_read()
            self.broker.send(f"GET /{path}").expect_success()
            self.assertLess(self.bytes_read() - before, 3 * MIB, path)

    def bytes_read(self):
        with open(f"/proc/{self.broker.program.process.pid}/io") as counts:
            return int(counts.readline().split()[1])


class Lowered(Large):
    def flags(self):
        return [*super().flags(), "--set=broker.payload_max=64KiB"]

    def test_a_lowered_limit_holds_for_amqp_and_webhooks(self):
        with self.assertRaisesRegex(pika.exceptions.ChannelClosedByBroker, "406.*65536"):
            self.channel("q").basic_publish("", "q", bytes(65_537))
        self.broker.ask("PUT", "queue/hooks", webhook=HOOK)
        self.assertNeverFits(self.announce("webhook/hooks", 65_537, signed(b"")), 65_536)


class Redrive(Large):
    def test_one_that_can_never_fit_holds_up_no_other_and_gets_no_hint(self):
        channel = self.channel()
        for limit in ("max_bytes", "max_ready_bytes"):
            self.broker.ask("PUT", f"queue/{limit}")
            for body in (self.body, b"small"):
                channel.basic_publish("", limit, body)
                channel.basic_reject(take(channel, limit)[0].delivery_tag, requeue=False)
            until(lambda name=limit: self.queue(name)["messages"]["dead"] == 2)
            self.broker.ask("PATCH", f"queue/{limit}", **{limit: 1_000})
            self.broker.ask("POST", f"queue/{limit}/redrive", all=True)
            for route, body in [("redrive", b'{"all":true}'), ("messages", bytes(1_001))]:
                response = self.broker.send(f"POST /api/v1/queue/{limit}/{route}", body)
                self.assertEqual((response.status, json.loads(response.body)["details"]["setting"]), (413, limit))
            self.assertEqual(take(channel, limit)[2], b"small")


class Room(Large):
    """A pool has 32 MiB. Beside a body of 16 MiB, its queue's share has no room for one of 9 MiB."""

    def flags(self):
        return [*super().flags(), "--set=limits.memory.limit=128MiB", "--set=http.body_idle_timeout=1m"]

    def stall(self, path, *more):
        raw = self.announce(path, 16 * MIB, *more)
        read_until(raw, b"100 Continue")
        return raw

    def test_memory_and_disk_are_asked_before_the_body_is_read(self):
        self.use_small_disk()
        self.broker.ask("PUT", "queue/q", max_payload_bytes=32 * MIB)
        self.assertNeverFits(self.announce("queue/q/messages", 17 * MIB), "limits.memory.limit")
        with open(self.broker.directory / "data/filler", "wb") as filler:
            space = os.fstatvfs(filler.fileno())
            filler.write(bytes(min(space.f_bavail * space.f_frsize, 64 * MIB) - 15 * MIB))
        until(lambda: b'"reason":"disk"' in self.first_answer())
        self.enterContext(self.raw(OPEN + publish_head(1, "q", 8 * MIB)))
        until(self.is_blocked)

    def first_answer(self):
        with self.announce("queue/q/messages", 8 * MIB) as raw:
            return raw.recv(4_096)

    def test_a_rate_lets_one_pass_and_a_smaller_quota_never(self):
        self.broker.ask("PUT", "queue/q", max_payload_bytes=32 * MIB)
        self.broker.ask("PATCH", "rates", default_tier="t", tiers={"t": {"per_second": 1, "bytes_per_day": 3 * MIB}})
        self.assertNeverFits(self.announce("queue/q/messages", 4 * MIB), "bytes_per_day")
        with self.refused(406, "bytes_per_day"):
            self.channel().basic_publish("", "q", bytes(4 * MIB))
        self.channel().basic_publish("", "q", self.body)
        read_until(self.announce("queue/q/messages", MIB), b"HTTP/1.1 429")

    def test_stalled_webhooks_take_nothing_from_publishers_and_yield_to_a_signed_one(self):
        self.broker.ask("PUT", "queue/q", webhook=HOOK)
        stalled = [self.stall("webhook/q", signed(b""), source) for source in ("127.0.0.2", "127.0.0.3")]
        self.channel().basic_publish("", "q", self.body)
        for body in (b"small", self.body):
            self.broker.send("POST /api/v1/webhook/q", body, signed(body)).expect_success()
        read_until(stalled[0], b"BODY_TOO_SLOW")

    def test_a_stalled_publisher_holds_up_no_small_message_no_other_queue_and_no_worker(self):
        channel = self.channel("q", "other")
        self.broker.ask("PATCH", "queue/q", max_payload_bytes=32 * MIB)
        stalled = self.stall("queue/q/messages")
        channel.basic_publish("", "other", self.body)
        channel.basic_publish("", "q", bytes(100_000))
        tag = take(channel, "q")[0].delivery_tag
        channel.basic_publish("", "q", bytes(9 * MIB))
        channel.basic_ack(tag)
        until(lambda: self.queue("q")["totals"]["acked"] == 1)
        # It has not had to yield for any of them.
        stalled.setblocking(False)
        self.assertRaises(BlockingIOError, stalled.recv, 1)

    def test_a_stalled_connection_yields(self):
        channel, got = self.channel("q"), bytearray()
        stalled = self.enterContext(self.raw(OPEN + publish_head(1, "q", 16 * MIB)))
        stalled.setblocking(False)

        def has_yielded():
            channel.basic_publish("", "q", bytes(9 * MIB))
            with suppress(BlockingIOError):
                got.extend(stalled.recv(4_096))
            return b"too slowly" in got

        until(has_yielded)

    def test_interleaved_messages_do_not_wait_for_each_other(self):
        self.channel("q")
        heads = method(2, pika.spec.Channel.Open()) + publish_head(1, "q", 16 * MIB) + publish_head(2, "q", 9_600_000)
        self.enterContext(self.raw(OPEN + heads + frame(3, 2, bytes(4_000)) * 2_400))
        until(lambda: self.queue("q")["depth"] == 1)

    def test_acks_are_read_while_a_large_delivery_is_not(self):
        channel = self.channel("q")
        for body in (b"", bytes(9 * MIB)):
            channel.basic_publish("", "q", body)
        raw = self.enterContext(self.raw(OPEN + method(1, pika.spec.Basic.Consume(queue="q"))))
        read_until(raw, bytes(1_000))
        # The broker may already be waiting in one read.
        raw.sendall(publish_head(1, "q", 0))
        until(lambda: self.queue("q")["totals"]["published"] == 3)
        raw.sendall(method(1, pika.spec.Basic.Ack(1)))
        until(lambda: self.queue("q")["totals"]["acked"] == 1)

    def test_a_get_waits_for_the_memory_of_an_unread_delivery(self):
        channel, unread = self.channel("unread", "q"), []
        channel.basic_publish("", "q", bytes(MIB))
        # The first one moves to the memory for responses, which has no room for the second.
        for _ in range(2):
            channel.basic_publish("", "unread", bytes(16 * MIB))
            unread.append(self.enterContext(self.raw(OPEN + method(1, pika.spec.Basic.Get(queue="unread")))))
            read_until(unread[-1], bytes(1_000))
        waiting = self.enterContext(self.raw(OPEN + method(1, pika.spec.Basic.Get(queue="q"))))
        # The first delivery has waited in vain, and was undone.
        until(lambda: self.queue("q")["totals"]["delivered"] >= 2)
        unread[-1].close()
        read_until(waiting, bytes(1_000))
