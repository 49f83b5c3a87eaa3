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


def start(case):
    """Returns its port."""
    home = Path(case.enterContext(tempfile.TemporaryDirectory()))
    port, mapper, nodes = (case.free_port() for _ in range(3))
    (home / "rabbitmq.conf").write_text(f"listeners.tcp.1 = 127.0.0.1:{port}\nlog.file.level = critical\n")
    environment = os.environ | {f"RABBITMQ_{name}": str(home / name) for name in PATHS}
    environment |= {
        "HOME": str(home),
        "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq.conf"),
        "RABBITMQ_NODENAME": f"peer{port}@localhost",
        "RABBITMQ_DIST_PORT": str(nodes),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper),
        "ERL_FLAGS": "+S 1 -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
    }
    for program, awaited in [("epmd", mapper), ("rabbitmq-server", port)]:
        process = case.enterContext(subprocess.Popen([program], env=environment, stdout=subprocess.DEVNULL, process_group=0))
        case.addCleanup(os.killpg, process.pid, signal.SIGKILL)
        until(lambda awaited=awaited: listens(awaited), 180)
    return port
