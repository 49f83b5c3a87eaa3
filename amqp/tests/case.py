"""The base of all tests: a broker that speaks AMQP. PLIMSOLL is its program."""

import contextlib
import os
import signal
import socket
import struct
import subprocess
import unittest
from urllib.parse import quote

import pika
from pika.exceptions import ChannelClosedByBroker, ConnectionClosedByBroker
from testkit import DEADLINE_SECONDS, Broker, clear_environment, until

clear_environment()


def frame(kind, channel, payload):
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def method(channel, of):
    return pika.frame.Method(channel, of).marshal()


OPEN = b"".join([
    b"AMQP\0\0\x09\x01",
    method(0, pika.spec.Connection.StartOk({}, "PLAIN", "\0guest\0guest")),
    method(0, pika.spec.Connection.TuneOk(10, 4096, 0)),
    method(0, pika.spec.Connection.Open("/")),
    method(1, pika.spec.Channel.Open()),
])


class Case(unittest.TestCase):
    def setUp(self):
        # This keeps the port while the broker is down.
        port = self.enterContext(socket.socket())
        port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        port.bind(("127.0.0.1", 0))
        self.port = port.getsockname()[1]
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/"
        self.broker = Broker(flags=self.flags())
        self.addCleanup(self.broker.close)

    def flags(self):
        return ["--amqp", f"127.0.0.1:{self.port}"]

    def restart(self, how=signal.SIGKILL):
        self.broker.program.process.send_signal(how)
        self.assertEqual(self.broker.program.exit_code(), -how if how == signal.SIGKILL else 0)
        self.broker.program.close()
        self.broker.start()

    def use_small_disk(self):
        data = self.broker.directory / "data"
        if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", data], check=False).returncode:
            with open(os.environ["SKIPPED"], "a") as skipped:
                print(f"SKIPPED {self.id()}: a tmpfs cannot be mounted", file=skipped)
            self.skipTest("a tmpfs cannot be mounted")
        self.addCleanup(subprocess.run, ["umount", "--lazy", data], check=True)
        self.restart()

    def connect(self, vhost="/", password="guest", **options):
        credentials = pika.PlainCredentials("guest", password)
        connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", self.port, vhost, credentials, **options))

        def close():
            with contextlib.suppress(pika.exceptions.AMQPError):
                connection.close()

        self.addCleanup(close)
        return connection

    def raw(self, sent):
        raw = socket.create_connection(("127.0.0.1", self.port), DEADLINE_SECONDS)
        raw.sendall(sent)
        return raw

    def channel(self, *queues, **options):
        """One with confirms, on a connection of its own."""
        channel = self.connect(**options).channel()
        channel.confirm_delivery()
        for queue in queues:
            channel.queue_declare(queue, durable=True)
        return channel

    @contextlib.contextmanager
    def refused(self, code, text=""):
        with self.assertRaises((ChannelClosedByBroker, ConnectionClosedByBroker)) as caught:
            yield
        self.assertEqual(caught.exception.reply_code, code, caught.exception)
        self.assertIn(text, caught.exception.reply_text)

    def command(self, *arguments, code=0):
        done = subprocess.run([os.environ["PLIMSOLL"], *arguments, "--url", self.broker.url], capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stderr if code else done.stdout

    def queue(self, name, path=""):
        return self.broker.ask("GET", f"queue/{quote(name, safe='')}{path}")


def drain(channel, queue):
    """The bodies of all ready messages."""
    return list(iter(lambda: channel.basic_get(queue, auto_ack=True)[2], None))


def take(channel, queue):
    """Waits for a message, and does not acknowledge it."""
    got = []
    until(lambda: got.append(channel.basic_get(queue)) or got[-1][0])
    return got[-1]


def pump(channel, condition):
    """Handles deliveries until the condition holds."""
    until(lambda: channel.connection.process_data_events(0.01) or condition())
