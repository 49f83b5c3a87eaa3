"""The base of all tests: a broker that speaks AMQP. PLIMSOLL is its program."""

import contextlib
import itertools
import os
import signal
import socket
import struct
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pika
from pika.exceptions import ChannelClosedByBroker, ConnectionClosedByBroker
from testkit import DEADLINE_SECONDS, Broker, clear_environment, until

clear_environment()
# For what takes elections, or the time after which a silent node counts as gone.
LONG = 4 * DEADLINE_SECONDS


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
        self.port = self.free_port()
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/"
        self.broker = Broker(flags=self.flags())
        self.addCleanup(self.broker.close)

    def free_port(self):
        """It stays ours while the broker is down."""
        port = self.enterContext(socket.socket())
        port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        port.bind(("127.0.0.1", 0))
        return port.getsockname()[1]

    def next_port(self):
        return self.port

    def flags(self):
        return ["--amqp", f"127.0.0.1:{self.port}"]

    def stop(self, how=signal.SIGKILL):
        self.broker.program.process.send_signal(how)
        self.assertEqual(self.broker.program.exit_code(), -how if how == signal.SIGKILL else 0)
        self.broker.program.close()

    def restart(self, how=signal.SIGKILL):
        self.stop(how)
        self.broker.start()

    def mount(self, data, size):
        if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", data], check=False).returncode:
            with open(os.environ["SKIPPED"], "a") as skipped:
                print(f"SKIPPED {self.id()}: a tmpfs cannot be mounted", file=skipped)
            self.skipTest("a tmpfs cannot be mounted")
        self.addCleanup(subprocess.run, ["umount", "--lazy", data], check=True)

    def use_small_disk(self):
        # A running broker would write its next file to the new disk.
        self.stop()
        self.mount(self.broker.directory / "data", "64m")
        self.broker.start()
        # The broker fills its reserve in the background.
        until(self.has_reserve)

    def has_reserve(self):
        return all(0 < data["reserve_target_bytes"] <= data["reserve_held_bytes"] for data in self.broker.ask("GET", "node")["data"])

    def fill_disk(self, broker=None):
        """Fills a small disk. Gives the file, and a check that also takes whatever was freed since."""
        broker = broker or self.broker
        self.assertTrue((broker.directory / "data").is_mount())
        filler = self.enterContext(open(broker.directory / "data" / "filler", "wb", buffering=0))

        def is_full():
            free = os.fstatvfs(filler.fileno())
            # The broker may take the last blocks first.
            with contextlib.suppress(OSError):
                filler.write(bytes(free.f_bavail * free.f_frsize))
            return broker.ask("GET", "node")["level"] == "reserve"

        until(is_full)
        return filler, is_full

    def connect(self, vhost="/", password="guest", port=None, **options):
        credentials = pika.PlainCredentials("guest", password)
        parameters = pika.ConnectionParameters("127.0.0.1", port or self.next_port(), vhost, credentials, **options)
        connection = pika.BlockingConnection(parameters)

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

    def fill(self, channel, queue, count):
        for nth in range(count):
            channel.basic_publish("", queue, str(nth).encode())

    def full(self, name, **settings):
        """Declares a queue at which publishes wait. Held deliveries count for its limit."""
        self.broker.ask("PUT", f"queue/{name}", **{"max_messages": 1, "max_attempts": 0} | settings)

    def is_blocked(self):
        return any(of["blocked"] for of in self.broker.ask("GET", "amqp/connections")["connections"])

    def queue(self, name, path=""):
        return self.broker.ask("GET", f"queue/{quote(name, safe='')}{path}")


class Cluster(Case):
    """Three nodes. Each new connection goes to the next one that runs, unless it names a port."""

    def setUp(self):
        self.ports, addresses = [self.free_port() for _ in range(3)], [f"127.0.0.1:{self.free_port()}" for _ in range(3)]
        self.turns, self.nodes = itertools.cycle(range(3)), []
        self.addCleanup(lambda nodes=self.nodes: [node.close() for node in nodes])
        self.url = ";".join(f"amqp://guest:guest@127.0.0.1:{port}/" for port in self.ports)
        secret = self.enterContext(tempfile.NamedTemporaryFile(buffering=0))
        secret.write(b"0123456789abcdef" * 2)
        for port, address in zip(self.ports, addresses, strict=True):
            flags = ["--amqp", f"127.0.0.1:{port}", "--cluster", address, "--secret-file", secret.name, *self.flags()]
            self.nodes.append(Broker(flags=flags + (["--join", addresses[0]] if self.nodes else ["--bootstrap"]), prepare=self.prepare))
        self.wait_until_whole()

    def flags(self):
        return []

    def prepare(self, data):
        """Before a node first starts."""

    def wait_until_whole(self):
        def is_whole(view):
            at_rest = [shard["copies"] for shard in view["shards"] if not shard["moving"]]
            copies = [[copy["voter"] and not copy["trouble"] for copy in of] for of in at_rest]
            return len(view["meta"]["voters"]) == 3 and copies == [[True] * 3] * 8

        until(lambda: all(node.send("GET /readyz").status == 200 and is_whole(node.ask("GET", "cluster")) for node in self.nodes), LONG)

    def runs(self, nth):
        return self.nodes[nth].program.process.poll() is None

    @property
    def broker(self):
        return self.nodes[next(filter(self.runs, range(3)))]

    def next_port(self):
        return self.ports[next(filter(self.runs, self.turns))]

    def leader(self, queue):
        """The index of the node that leads a queue."""
        here = []

        def leads(nth):
            response = self.nodes[nth].send(f"GET /api/v1/queue/{queue}")
            return response.status == 200 and b"plimsoll-owner" not in response.head

        until(lambda: here.extend(filter(leads, filter(self.runs, range(3)))) or here)
        return here[0]

    def kill(self, nth):
        self.nodes[nth].program.close()

    def restart(self, how=signal.SIGKILL):
        for node in self.nodes:
            node.program.process.send_signal(how)
        for node in self.nodes:
            node.program.exit_code()
            node.program.close()
        with ThreadPoolExecutor() as pool:
            list(pool.map(Broker.start, self.nodes))
        self.wait_until_whole()


def letters_to(queue, ttl=None):
    """The arguments of a queue whose dead letters go to another."""
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue} | ({"x-message-ttl": ttl} if ttl else {})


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
