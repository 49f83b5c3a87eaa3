"""Logins, pressure, and clients that break the protocol."""

import ssl
import struct
import tempfile
from pathlib import Path

import pika
from case import OPEN, Case, drain, frame, method, pump
from testkit import DEADLINE_SECONDS, make_certificate, until


class Connections(Case):
    def answer(self, sent):
        """All that the broker says until it closes the socket."""
        with self.raw(sent) as raw:
            return b"".join(iter(lambda: raw.recv(1 << 16), b""))

    def test_a_bad_frame_closes_only_its_own_connection(self):
        channel, nested = self.channel("a"), b""
        for _ in range(40):
            nested = b"\1aF" + struct.pack(">I", len(nested)) + nested
        for sent, said in [
            (struct.pack(">BHI", 1, 1, 2**32 - 1), b"FRAME_ERROR - a frame is larger"),
            (frame(8, 0, b"")[:-1] + b"\0", b"FRAME_ERROR - a frame lacks"),
            (frame(3, 1, b"body"), b"UNEXPECTED_FRAME"),
            (frame(1, 1, b"\0\x32\0\x0a\0\0\xff"), b"SYNTAX_ERROR"),
            (frame(1, 1, struct.pack(">HHHBBI", 50, 10, 0, 0, 0, len(nested)) + nested), b"32 deep"),
            (method(11, pika.spec.Channel.Open()), b"CHANNEL_ERROR"),
            (method(2, pika.spec.Basic.Qos()), b"channel 2 is not open"),
        ]:
            self.assertIn(said, self.answer(OPEN + sent))
        channel.basic_publish("", "a", b"x")
        self.assertEqual(drain(channel, "a"), [b"x"])

    def test_a_token_keeps_to_its_vhost_and_its_rights_until_it_ends(self):
        self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        shop = self.broker.create_token(rights=["publish", "consume", "declare"], prefix="shop/")
        reader = self.broker.create_token(rights=["consume"])["token"]
        for vhost, password, said in [("/", "guest", "403"), ("other", shop["token"], "530")]:
            with self.assertRaisesRegex(pika.exceptions.AMQPConnectionError, said):
                self.connect(vhost, password)
        channel = self.channel("a", vhost="shop", password=shop["token"])
        channel.basic_publish("", "a", b"x")
        self.assertEqual(self.queue("shop/a")["messages"]["ready"], 1)
        for password, act in [
            (shop["token"], lambda of: of.queue_declare("a")),
            (shop["token"], lambda of: of.queue_bind("shop/a", "amq.topic", "#")),
            (shop["token"], lambda of: of.queue_declare("shop/b", arguments={"x-dead-letter-exchange": ""})),
            (reader, lambda of: of.basic_publish("", "shop/a", b"")),
            (reader, lambda of: of.queue_delete("shop/a")),
        ]:
            with self.refused(403):
                act(self.channel(password=password))
        self.broker.ask("DELETE", f"tokens/{shop['id']}")
        with self.refused(320):
            channel.connection.sleep(DEADLINE_SECONDS)

    def test_publishes_wait_with_a_reason_while_acks_of_their_connection_go_on(self):
        connection, events, got = self.connect(), [], []
        connection.add_on_connection_blocked_callback(lambda _, frame: events.append(frame.method.reason))
        connection.add_on_connection_unblocked_callback(lambda *_: events.append("unblocked"))
        channel = connection.channel()
        self.full("a", max_messages=2)
        bodies = [str(nth).encode() for nth in range(6)]
        for body in bodies:
            channel.basic_publish("", "a", body)
        pump(channel, lambda: events)
        self.assertIn("max_messages", events[0])
        self.assertIn(f"blocked: {events[0]}", self.command("amqp", "connections"))
        self.assertIn(b"\nplimsoll_amqp_blocked_connections 1\n", self.broker.send("GET /metrics").body)
        self.assertIn(b">blocked</span>", self.broker.send("GET /ui/amqp").body)
        channel.basic_consume("a", lambda of, method, _, body: (got.append(body), of.basic_ack(method.delivery_tag)))
        pump(channel, lambda: len(got) == 6 and events[-1] == "unblocked")
        self.assertEqual(got, bodies)

    def test_a_tenants_rate_slows_publishes_and_drops_none(self):
        self.broker.ask("PATCH", "rates", default_tier="t", tiers={"t": {"per_second": 20, "burst": 2}})
        channel, bodies = self.connect().channel(), [str(nth).encode() for nth in range(20)]
        channel.queue_declare("a")
        for body in bodies:
            channel.basic_publish("", "a", body)
        until(lambda: "rate_limited" in self.queue("a", "/explain")["concerns"])
        self.assertEqual(drain(channel, "a"), bodies)


class Secure(Case):
    def flags(self):
        self.keys = Path(self.enterContext(tempfile.TemporaryDirectory()))
        make_certificate(self.keys)
        files = [f"--set=listen.1.tls.{name}={self.keys}/{name}.pem" for name in ("cert", "key")]
        return [f"--set=listen.1.address=127.0.0.1:{self.port}", "--set=listen.1.protocol=amqp", *files]

    def test_a_listener_of_the_settings_speaks_tls(self):
        channel = self.channel("a", ssl_options=pika.SSLOptions(ssl.create_default_context(cafile=self.keys / "ca.pem")))
        channel.basic_publish("", "a", b"x")
        self.assertEqual(drain(channel, "a"), [b"x"])
