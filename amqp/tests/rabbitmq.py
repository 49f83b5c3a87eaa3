"""A RabbitMQ of a test's own, from the programs on PATH. It shares nothing with one that the system runs."""

import contextlib
import os
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

from testkit import until

PATHS = ["ADVANCED_CONFIG_FILE", "CONFIG_FILES", "CONF_ENV_FILE", "ENABLED_PLUGINS_FILE", "LOG_BASE", "MNESIA_BASE"]


def listens(port):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        return True


def start(case, settings="", ports=()):
    """Returns its port. The settings may open more."""
    [port] = start_nodes(case, 1, settings, "+S 1")
    until(lambda: all(map(listens, ports)))
    return port


def start_nodes(case, count, settings="", flags=""):
    """Returns the ports of a cluster's nodes."""
    home = Path(case.enterContext(tempfile.TemporaryDirectory()))
    mapper, *ports = (case.free_port() for _ in range(count + 1))
    environment = os.environ | {f"RABBITMQ_{name}": str(home / name) for name in PATHS}
    environment |= {
        "HOME": str(home),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper),
        "ERL_FLAGS": flags + " -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
    }

    def run(program, awaited, **more):
        process = case.enterContext(subprocess.Popen([program], env=environment | more, stdout=subprocess.DEVNULL, process_group=0))
        case.addCleanup(os.killpg, process.pid, signal.SIGKILL)
        until(lambda: listens(awaited), 180)

    run("epmd", mapper)
    for nth, port in enumerate(ports, 1):
        file, name = home / f"rabbitmq{nth}.conf", f"peer{port}@localhost"
        settings += f"\ncluster_formation.classic_config.nodes.{nth} = {name}\n" if count > 1 else ""
        file.write_text(f"listeners.tcp.1 = 127.0.0.1:{port}\nlog.file.level = critical\n{settings}")
        run("rabbitmq-server", port, RABBITMQ_CONFIG_FILE=str(file), RABBITMQ_NODENAME=name, RABBITMQ_DIST_PORT=str(case.free_port()))
    return ports
