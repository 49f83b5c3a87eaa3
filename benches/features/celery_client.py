"""An AMQP connection that sends what Celery sends, with sending and reading apart."""

import json
import random
import socket
import struct
import uuid
from collections.abc import Callable
from datetime import date

from amqp_frames import METHOD, consume, login, method, open_channel, publish, short, value

CONSUME_OK, DELIVER, ACK, CONFIRM_OK, DECLARE_OK = (60, 21), (60, 60), (60, 80), (85, 11), (50, 11)
RANDOM = random.Random(1)
PEOPLE = "anna ben carla david elif farid grace hugo ines jonas kasia liam mei noah olga pedro rosa sven tariq zoe".split()
WORDS = "the my is was not too order parcel size colour small late broken wrong missing great please send refund again thanks".split()


def new_id() -> str:
    return str(uuid.UUID(int=RANDOM.getrandbits(128), version=4))


VALUES: dict[str, Callable[[], object]] = {
    "amount": lambda: RANDOM.randrange(100, 50_000) / 100,
    "comment": lambda: " ".join(RANDOM.choices(WORDS, k=RANDOM.randint(3, 20))),
    "email": lambda: f"{RANDOM.choice(PEOPLE)}{RANDOM.randrange(10_000)}@example.com",
    "force": lambda: RANDOM.random() < 0.2,
    "id": lambda: RANDOM.randrange(3_000_000),
    "ids": lambda: RANDOM.sample(range(3_000_000), RANDOM.randint(1, 8)),
    "key": new_id,
    "language": lambda: RANDOM.choice(["en", "de", "fr", "es"]),
    "since": lambda: date.fromordinal(739_000 + RANDOM.randrange(700)).isoformat(),
    "url": lambda: f"https://cdn.example.com/{RANDOM.randbytes(12).hex()}",
}
# The name of each task, its arguments, and its keyword arguments.
TASKS = [
    ("accounts.tasks.reset_password", "email key", "language"),
    ("accounts.tasks.send_welcome", "id email", "language"),
    ("carts.tasks.expire", "key", ""),
    ("carts.tasks.remind", "key email", "ids language"),
    ("catalog.tasks.index_products", "ids", "force"),
    ("catalog.tasks.resize_image", "id url", "force"),
    ("catalog.tasks.set_price", "id amount", "since"),
    ("invoices.tasks.render", "id", "language"),
    ("orders.tasks.cancel", "key", "comment force"),
    ("orders.tasks.confirm", "key id", "email"),
    ("payments.tasks.capture", "key amount", ""),
    ("payments.tasks.refund", "key amount", "comment"),
    ("reports.tasks.export_sales", "id", "since email"),
    ("reviews.tasks.moderate", "id comment", "language"),
    ("shipping.tasks.buy_label", "key", "ids"),
    ("shipping.tasks.track", "id", "since"),
    ("stock.tasks.reorder", "id", ""),
    ("stock.tasks.reserve", "key ids", ""),
    ("support.tasks.open_ticket", "email comment", "id"),
    ("webhooks.tasks.deliver", "url", "key id"),
]
# The processes that publish: the origin of each, and its queue for replies.
PRODUCERS = [(f"gen{RANDOM.randrange(30_000)}@web-{nth % 4}", new_id()) for nth in range(16)]
NO_WORKFLOW = dict.fromkeys(["callbacks", "errbacks", "chain", "chord"])


def task(queue: str) -> bytes:
    """A publish with the headers and properties of Celery 5, in version 2 of its protocol."""
    (name, positional, keywords), (origin, reply_to), task_id = RANDOM.choice(TASKS), RANDOM.choice(PRODUCERS), new_id()
    args, kwargs = tuple(VALUES[kind]() for kind in positional.split()), {kind: VALUES[kind]() for kind in keywords.split()}
    headers: dict[str, object] = {
        "lang": "py",
        "task": f"shop.{name}",
        "id": task_id,
        **dict.fromkeys(["shadow", "eta", "expires", "group", "group_index"]),
        "retries": 0,
        "timelimit": [None, None],
        "root_id": task_id,
        "parent_id": None,
        "argsrepr": repr(args),
        "kwargsrepr": repr(kwargs),
        "origin": origin,
        "ignore_result": False,
        "replaced_task_nesting": 0,
        "stamped_headers": None,
        "stamps": {},
    }
    # Content type, content encoding, headers, delivery mode, priority, correlation id and reply-to.
    properties = b"\xfe\0" + short("application/json") + short("utf-8") + value(headers)[1:] + b"\2\0"
    properties += short(task_id) + short(reply_to)
    return b"".join(publish(1, queue, properties, [json.dumps([args, kwargs, NO_WORKFLOW]).encode()]))


class CeleryClient:
    """One channel with confirms."""

    def __init__(self, port: int, queue: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 120)
        self.file, self.queue = self.socket.makefile("rb"), queue
        self.published = self.confirmed = self.delivered = self.expected = 0
        self.socket.sendall(login() + open_channel(1))
        self.wait_for(CONFIRM_OK)

    def next_method(self) -> tuple[int, int]:
        while True:
            if not self.file.peek(1):
                raise ConnectionResetError("the broker closed the connection")
            kind, _, length = struct.unpack(">BHI", self.file.read(7))
            payload = self.file.read(length + 1)
            if kind == METHOD:
                break
        name: tuple[int, int] = struct.unpack_from(">HH", payload)
        if name in ((10, 50), (20, 40), (60, 120)):
            raise ConnectionAbortedError(f"the broker refuses: {payload!r}")
        if name == ACK:
            self.confirmed = struct.unpack_from(">Q", payload, 4)[0]
        self.delivered += name == DELIVER
        return name

    def wait_for(self, name: tuple[int, int]) -> None:
        while self.next_method() != name:
            pass

    def declare(self) -> None:
        """As a durable quorum queue."""
        self.socket.sendall(method(1, (50, 10), b"\0\0" + short(self.queue) + b"\2" + value({"x-queue-type": "quorum"})[1:]))
        self.wait_for(DECLARE_OK)

    def publish(self, message: Callable[[str], bytes], count: int) -> None:
        self.socket.sendall(b"".join(message(self.queue) for _ in range(count)))
        self.published += count

    def consume(self, prefetch: int) -> None:
        self.socket.sendall(method(1, (60, 10), struct.pack(">IHB", 0, prefetch, 0)) + consume(1, self.queue))
        self.wait_for(CONSUME_OK)
        self.expected = prefetch

    def send(self, verb: str, count: int) -> None:
        """Publishes so many tasks, or acknowledges so many. As many more are then delivered."""
        if verb == "publish":
            self.publish(task, count)
        else:
            tags = range(self.expected - count + 1, self.expected + 1)
            self.socket.sendall(b"".join(method(1, ACK, struct.pack(">QB", tag, 0)) for tag in tags))
            self.expected += count

    def read(self) -> None:
        while self.confirmed < self.published or self.delivered < self.expected:
            self.next_method()
