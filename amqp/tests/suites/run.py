"""Runs the test suites of three clients against one broker. They expect the usual ports, so each run needs its own network namespace.

SUITES is where install.sh has put them. Their output goes to the folder RESULTS. NAMES may choose some of them.
"""

import os
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import rabbitmq
from case import Case
from testkit import make_certificate, serve

SUITES, RESULTS = Path(os.environ["SUITES"]), Path(os.environ["RESULTS"])
COMMANDS = {
    "aio-pika": "cd aio-pika && ../venv/bin/python -m pytest -v --tb=short --timeout 120 -p no:cacheprovider tests",
    "java": "xargs java -XX:TieredStopAtLevel=1 -cp 'java:java/*' Run <java/classes",
    # One process for each, because a test that fails may panic.
    "amqp091": "AMQP_URL=amqp://127.0.0.1/ xargs -I NAME ./amqp091 -test.v -test.timeout 600s -test.run '^NAME$' <amqp091.tests",
}


def run(name):
    with open(RESULTS / f"{name}.log", "w") as log:
        subprocess.run(COMMANDS[name], shell=True, cwd=SUITES, stdout=log, stderr=log, check=False)


class Against(Case):
    def setUp(self):
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        RESULTS.mkdir(exist_ok=True)
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        make_certificate(self.home)

    def run_all(self):
        with ThreadPoolExecutor() as pool:
            list(pool.map(run, os.environ.get("NAMES", "").split() or COMMANDS))

    def rabbitmq(self):
        tls = f"ssl_options.certfile = {self.home}/cert.pem\nssl_options.keyfile = {self.home}/key.pem\nssl_options.verify = verify_none\n"
        rabbitmq.start(self, f"listeners.tcp.2 = 127.0.0.1:5672\nlisteners.ssl.1 = 127.0.0.1:5671\n{tls}", [5671, 5672])
        self.run_all()

    def plimsoll(self):
        settings, tls = self.home / "plimsoll.toml", f'{{ cert = "{self.home}/cert.pem", key = "{self.home}/key.pem" }}'
        settings.write_text(f'listen = [{{ address = "127.0.0.1:0" }}, {{ address = "127.0.0.1:5671", protocol = "amqp", tls = {tls} }}]')
        program = serve([os.environ["PLIMSOLL"]], self.home / "data", "--settings", str(settings), "--amqp")
        self.addCleanup(program.close)
        program.event()
        self.run_all()
