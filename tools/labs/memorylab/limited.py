"""A broker or a cluster in which each node has a control group of its own, and a client that goes on through failovers."""

import json
import os
import re
import socket
import time
import unittest
from collections.abc import Iterable
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from control_group import MemoryGroup
from testkit import NDJSON, Broker, Connection, Response, clear_environment, make_certificate, start_cluster, until

clear_environment()
MIB = 1 << 20
# Only a failing test waits this long without progress.
PATIENCE = 180


class Limited:
    """Default settings, except for larger receives, which save the test's own time."""

    def __init__(self, case: unittest.TestCase, mebibytes: int, nodes: int = 1, has_tls: bool = False) -> None:
        self.limit, self.groups = mebibytes * MIB, list[MemoryGroup]()
        stack, program, flags = case.enterContext(ExitStack()), os.environ["PLIMSOLL"], ["--set=broker.receive_max=128"]
        self.ca_file: str | None = None
        if has_tls:
            directory = Path(stack.enter_context(TemporaryDirectory()))
            make_certificate(directory)
            self.ca_file = str(directory / "ca.pem")
            flags += [f"--tls-cert={directory}/cert.pem", f"--tls-key={directory}/key.pem"]

        def in_new_group(program: str) -> list[str]:
            self.groups.append(stack.enter_context(closing(MemoryGroup(mebibytes))))
            return self.groups[-1].command(program)

        if nodes > 1:
            self.nodes = start_cluster(program, stack, *flags, command=in_new_group)
        else:
            with socket.create_server(("127.0.0.1", 0)) as free:
                self.amqp_port: int = free.getsockname()[1]
            broker = Broker(*in_new_group(program), flags=[*flags, "--amqp", f"127.0.0.1:{self.amqp_port}"])
            broker.ca_file = self.ca_file
            self.nodes = [stack.enter_context(closing(broker))]

    @property
    def http_port(self) -> int:
        return int(self.nodes[0].url.rpartition(":")[2])

    def require_tokens(self) -> None:
        token = self.nodes[0].create_token(rights=["admin"])["token"]
        for node in self.nodes:
            node.token = token

    def check_alive(self) -> None:
        for node, group in zip(self.nodes, self.groups, strict=True):
            assert not group.kills(), f"the kernel has killed a node for lack of memory:\n{node.program.log()[-2000:]}"
            assert node.program.process.poll() is None, f"a node has ended:\n{node.program.log()[-2000:]}"

    def restart(self, nodes: Iterable[Broker]) -> None:
        """Kills the nodes, and starts them in their groups again."""
        self.check_alive()
        nodes = list(nodes)
        for node in nodes:
            node.program.close()
        for node in nodes:
            node.start()
        until(lambda: all(self.is_ready(node) for node in self.nodes), PATIENCE)

    def is_ready(self, node: Broker) -> bool:
        self.check_alive()
        time.sleep(0.1)
        return node.send("GET /readyz").status == 200

    def metrics(self, node: int = 0) -> dict[str, float]:
        """The metrics of memory, without their common beginning."""
        with closing(Client(self, node)) as client:
            text = client.send("GET /metrics").expect_success().body.decode()
        return {name: float(value) for name, value in re.findall(r"^plimsoll_((?:memory|allocator)\S+) (\S+)$", text, re.MULTILINE)}

    def summary(self) -> str:
        """What each node uses its memory for, in MiB."""
        uses = [
            ", ".join(f"{name.split(chr(34))[1]} {value / MIB:.0f}" for name, value in metrics.items() if "use=" in name and value >= MIB)
            + f"; level {metrics['memory_level']:.0f}"
            for metrics in map(self.metrics, range(len(self.nodes)))
        ]
        return " | ".join(uses)


class Client:
    """One connection to one node. It repeats a request that got no answer, or 503 or 504."""

    def __init__(self, limited: Limited, node: int = 0, token: str | None = None) -> None:
        self._limited, self._node, self._token = limited, limited.nodes[node % len(limited.nodes)], token
        self._connection: Connection | None = None

    def send(self, line: str, body: object = b"", headers: str = "") -> Response:
        end = time.monotonic() + PATIENCE
        while True:
            try:
                self._connection = self._connection or self._node.connect(PATIENCE)
                self._connection.token = self._token or self._node.token
                response = self._connection.send(line, body, headers)
                if response.status not in (503, 504):
                    return response
                failure = response.body.decode(errors="replace")[:500]
            except OSError as error:
                failure = repr(error)
            self.close()
            self._limited.check_alive()
            assert time.monotonic() < end, f"{line}: {failure}"
            time.sleep(0.2)

    def ask(self, method: str, path: str, **fields: object) -> Any:
        return self.send(f"{method} /api/v1/{path}", fields or b"").json()

    def has_room_for(self, method: str, path: str, **fields: object) -> bool:
        """Whether the broker takes new work. A refusal must name memory or a bound."""
        response = self.send(f"{method} /api/v1/{path}", fields)
        is_refused = response.status in (400, 429) and re.search(rb"memory|share|no more are allowed", response.body)
        return not is_refused and bool(response.expect_success())

    def publish(self, queue: str, messages: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
        """The result of each message."""
        response = self.send(f"POST /api/v1/queue/{queue}/messages", "\n".join(map(json.dumps, messages)).encode(), NDJSON)
        assert response.status in (200, 207, 429), (queue, response.status, response.body[:500])
        body = json.loads(response.body)
        return list(body.get("results") or [body | {"status": 429}])

    def receive(self, queue: str, wait_ms: int = 0) -> tuple[list[dict[str, Any]], str | None]:
        """Messages, or why there is none."""
        got = self.ask("POST", f"queue/{queue}/receive", max=128, wait_ms=wait_ms, lease_ms=3_600_000)
        return got["messages"], got.get("reason")

    def settle(self, queue: str, verb: str, messages: list[dict[str, Any]], **fields: object) -> None:
        if messages:
            self.ask("POST", f"queue/{queue}/{verb}", receipts=[message["receipt"] for message in messages], **fields)

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None
