"""An AMQP connection that sends what Celery sends, with sending and reading apart. `count-instructions.py` uses it."""

import itertools
import socket
import struct
import uuid

from amqp_frames import METHOD, consume, login, method, open_channel, publish, short, value

CONSUME_OK, DELIVER, ACK, CONFIRM_OK = (60, 21), (60, 60), (60, 80), (85, 11)
TASKS = itertools.count()
JOB_NAMES = 20
ARGUMENTS = b'[[1017, "anna@example.com", "welcome"], {"language": "en"}, '
ARGUMENTS += b'{"callbacks": null, "errbacks": null, "chain": null, "chord": null}]'


def task(queue: str) -> bytes:
    """A publish with the headers and properties of Celery 5, in version 2 of its protocol."""
    number = next(TASKS)
    task_id = str(uuid.uuid5(uuid.NAMESPACE_OID, str(number)))
    headers: dict[str, object] = {
        "lang": "py",
        "task": f"shop.tasks.job_{number % JOB_NAMES}",
        "id": task_id,
        **dict.fromkeys(["shadow", "eta", "expires", "group", "group_index"]),
        "retries": 0,
        "timelimit": [None, None],
        "root_id": task_id,
        "parent_id": None,
        "argsrepr": "(1017, 'anna@example.com', 'welcome')",
        "kwargsrepr": "{'language': 'en'}",
        "origin": "gen4711@web-1",
        "ignore_result": False,
        "replaced_task_nesting": 0,
        "stamped_headers": None,
        "stamps": {},
    }
    # Content type, content encoding, headers, delivery mode, priority, correlation id and reply-to.
    properties = b"\xfe\0" + short("application/json") + short("utf-8") + value(headers)[1:] + b"\2\0"
    properties += short(task_id) + short(str(uuid.NAMESPACE_OID))
    return b"".join(publish(1, queue, properties, [ARGUMENTS]))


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
            kind, _, length = struct.unpack(">BHI", self.file.read(7))
            payload = self.file.read(length + 1)
            if kind == METHOD:
                break
        name: tuple[int, int] = struct.unpack_from(">HH", payload)
        assert name not in ((10, 50), (20, 40), (60, 120)), f"the broker refuses: {payload!r}"
        if name == ACK:
            self.confirmed = struct.unpack_from(">Q", payload, 4)[0]
        self.delivered += name == DELIVER
        return name

    def wait_for(self, name: tuple[int, int]) -> None:
        while self.next_method() != name:
            pass

    def consume(self, prefetch: int) -> None:
        self.socket.sendall(method(1, (60, 10), struct.pack(">IHB", 0, prefetch, 0)) + consume(1, self.queue))
        self.wait_for(CONSUME_OK)
        self.expected = prefetch

    def send(self, verb: str, count: int) -> None:
        """Publishes so many tasks, or acknowledges so many. As many more are then delivered."""
        if verb == "publish":
            self.socket.sendall(b"".join(task(self.queue) for _ in range(count)))
            self.published += count
        else:
            tags = range(self.expected - count + 1, self.expected + 1)
            self.socket.sendall(b"".join(method(1, ACK, struct.pack(">QB", tag, 0)) for tag in tags))
            self.expected += count

    def read(self) -> None:
        while self.confirmed < self.published or self.delivered < self.expected:
            self.next_method()
