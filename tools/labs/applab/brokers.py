"""One broker or a cluster, with tokens and AMQP. Each node may have a small disk of its own. PLIMSOLL is the program."""

import os
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from proxies import proxy_command
from testkit import Broker, Connection, Program, bootstrap, make_certificate, until


def mount_disk(stack: ExitStack, directory: Path, mebibytes: int) -> None:
    with tempfile.NamedTemporaryFile() as image:
        image.truncate(mebibytes << 20)
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-i", "16384", "-m", "0", "-J", "size=4", image.name], check=True)
        subprocess.run(["mount", "-o", "loop", image.name, directory], check=True)
    stack.callback(lambda: subprocess.run(["umount", "--lazy", directory], check=True))


def reserve_port(stack: ExitStack) -> int:
    """It stays ours while a broker is down."""
    port = stack.enter_context(socket.socket())
    port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port.bind(("127.0.0.1", 0))
    return int(port.getsockname()[1])


def with_clock(stack: ExitStack, offset: str) -> str:
    """A program that runs the broker with a clock that is off, by an offset such as +2h."""
    # The command faketime would stand between a signal and the broker.
    library = min(Path("/usr").glob("lib/*/faketime/libfaketimeMT.so.1"))
    script = Path(stack.enter_context(tempfile.TemporaryDirectory()), "plimsoll")
    variables = f"LD_PRELOAD='{library}' FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1"
    script.write_text(f'#!/bin/sh\n{variables} exec "{os.environ["PLIMSOLL"]}" "$@"\n')
    script.chmod(0o755)
    return str(script)


def is_ready(url: str, ca_file: str | None = None) -> bool:
    with suppress(OSError), closing(Connection(url, None, ca_file, 30)) as connection:
        return connection.send("GET /readyz").status == 200
    return False


class Brokers:
    def __init__(self, stack: ExitStack, count: int, mebibytes: int | None, program: str) -> None:
        self.nodes: list[Broker] = []
        self.proxy: Program | None = None
        self._through_proxy: dict[str, str] = {}
        self._earlier_logs = [""] * count
        self._token = os.urandom(32).hex()
        self._amqp, peers = ([f"127.0.0.1:{reserve_port(stack)}" for _ in range(count)] for _ in range(2))
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._program = scratch / "plimsoll"
        self.install(program)
        secret = scratch / "secret"
        secret.touch(0o600)
        secret.write_text(self._token)
        for nth in range(count):
            flags = ["--amqp", self._amqp[nth], "--admin-token-file", str(secret)]
            if count > 1:
                flags += ["--cluster", peers[nth], "--secret-file", str(secret), *(["--join", peers[0]] if nth else bootstrap(program))]
            self._add_node(stack, scratch / f"disk{nth}", mebibytes, flags)
        self._wait_until_whole()

    def _add_node(self, stack: ExitStack, disk: Path, mebibytes: int | None, flags: list[str]) -> None:
        disk.mkdir()
        if mebibytes:
            mount_disk(stack, disk, mebibytes)
        node = stack.enter_context(closing(Broker(str(self._program), flags=flags, prepare=lambda data: data.symlink_to(disk))))
        node.token = self._token
        self.nodes.append(node)

    def _wait_until_whole(self) -> None:
        if len(self.nodes) > 1:
            status = self.command("cluster", "status", "--wait", "--timeout", "3m")
            assert status.returncode == 0, status.stdout

    def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"PLIMSOLL_URL": self.nodes[0].url, "PLIMSOLL_TOKEN": self._token}
        command = [os.environ["PLIMSOLL"], *arguments]
        return subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def login(self, tenant: str | None) -> dict[str, str]:
        token = self.nodes[0].create_token(rights=["publish", "consume", "declare"], tenant=tenant)["token"]
        return {
            "PLIMSOLL_URL": ",".join(node.url for node in self.nodes),
            "PLIMSOLL_TOKEN": token,
            "AMQP_URL": ";".join(f"amqp://app:{token}@{address}/" for address in self._amqp),
        } | self._through_proxy

    def put_behind(self, stack: ExitStack, proxy: str) -> None:
        """Later logins reach HTTP only through it."""
        directory, port = Path(stack.enter_context(tempfile.TemporaryDirectory())), reserve_port(stack)
        make_certificate(directory)
        (directory / "queue.pem").write_text((directory / "cert.pem").read_text() + (directory / "key.pem").read_text())
        command = proxy_command(proxy, directory, [node.url.removeprefix("http://") for node in self.nodes], port)
        self.proxy = stack.enter_context(closing(Program(command, {"TZ": "UTC"})))
        url, ca_file = f"https://127.0.0.1:{port}", str(directory / "ca.pem")
        self._through_proxy = {"PLIMSOLL_URL": url, "PLIMSOLL_CA_FILE": ca_file}
        until(lambda: is_ready(url, ca_file))

    def install(self, program: str) -> None:
        """Each node runs it from its next start on."""
        self._program.unlink(missing_ok=True)
        self._program.symlink_to(program)

    def take_space(self, mebibytes: int) -> None:
        """On each disk, as another program would. The levels stay where they are, so a smaller backlog reaches them."""
        for node in self.nodes:
            with open(node.directory / "data" / "filler", "wb") as filler:
                os.posix_fallocate(filler.fileno(), 0, mebibytes << 20)

    def stop(self, nth: int, how: signal.Signals) -> None:
        node = self.nodes[nth]
        node.program.process.send_signal(how)
        assert node.program.process.wait(120) == (-how if how == signal.SIGKILL else 0), "the broker did not stop cleanly"
        self._earlier_logs[nth] = self.log(nth)
        node.program.close()

    def restart(self, nth: int, how: signal.Signals) -> None:
        self.stop(nth, how)
        self.nodes[nth].start()
        self._wait_until_whole()

    def wait_until_ready(self, nth: int) -> None:
        until(lambda: is_ready(self.nodes[nth].url), 180)

    def log(self, nth: int) -> str:
        """Of all its starts."""
        return self._earlier_logs[nth] + self.nodes[nth].program.log()

    def explain(self, queue: str) -> Any:
        return self.nodes[0].ask("GET", f"queue/{queue}/explain")

    def saved_bytes(self) -> int:
        """What compression saves on the first node, at its last measurement."""
        usage = self.nodes[0].ask("GET", "node")["data"][0]["usage"]
        return int(usage["live_plain_bytes"] - usage["live_bytes"]) if usage else 0

    def backlogs(self) -> dict[str, int]:
        """The messages of each queue, dead ones too. A queue that cannot be read does not count as empty."""
        queues = self.nodes[0].ask("GET", "queue?limit=1000")["queues"]
        states = ("ready", "in_flight", "delayed", "dead")
        return {queue["name"]: sum(queue["messages"].get(state, 1) for state in states) for queue in queues}
