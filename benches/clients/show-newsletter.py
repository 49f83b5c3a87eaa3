#!/usr/bin/env python3
"""Takes the applications of clients/examples/newsletter through four faults, with the default settings of broker, queue and worker.

Needs Linux, PostgreSQL's programs in /usr/lib/postgresql, and the registries of pip and npm.
"""

import argparse
import json
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tools/testkit/python"))

from postgres import Postgres  # noqa: E402
from testkit import Broker, Program, clear_environment, until  # noqa: E402

STALL_SECONDS = 300
COMMANDS = {
    "python": (
        [sys.executable, *"-m gunicorn newsletter:application --bind 127.0.0.1:0 --no-control-socket".split()],
        [sys.executable, "-m", "plimsoll_client", "newsletter"],
    ),
    "node": (["node", "newsletter.mjs", "web"], ["node_modules/.bin/plimsoll-worker", "newsletter.mjs"]),
}


def run(*words: str | Path) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def install(language: str) -> None:
    """Into the current directory."""
    shutil.copytree(ROOT / "clients/examples/newsletter", ".", dirs_exist_ok=True)
    shutil.copytree(ROOT / "clients" / language, "clients/copy", ignore=shutil.ignore_patterns("node_modules", "dist"))
    if language == "python":
        pinned = re.findall(r"^(?:django=|gunicorn|opentelemetry|psycopg).*", (ROOT / "clients/tests/requirements.txt").read_text(), re.M)
        run(sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", ".", "clients/copy", *pinned)
        return
    for licence in ROOT.glob("LICENSE-*"):
        shutil.copy(licence, ".")
    Path("package.json").write_text("{}")
    pinned = re.findall(r"^@opentelemetry.*", (ROOT / "clients/tests/node/packages.txt").read_text(), re.M)
    run("npm", "ci", "--no-audit", "--prefix", "clients/copy")
    run("npm", "install", "--no-audit", "--ignore-scripts", "./clients/copy", "express@5.3.0", "pg@8.23.1", *pinned)


def stop(process: "subprocess.Popen[bytes]") -> None:
    process.send_signal(signal.SIGINT)
    with suppress(subprocess.TimeoutExpired):
        process.wait(30)


class Site:
    def __init__(self, program: str, language: str, stack: ExitStack) -> None:
        self._stack, (web, self._work) = stack, COMMANDS[language]
        for name in [name for name in os.environ if name.startswith("PG")]:
            del os.environ[name]
        self.database, self.broker = stack.enter_context(closing(Postgres("the newsletter"))), stack.enter_context(closing(Broker(program)))
        os.environ.update(self.database.environment)
        self.web, self.worker = self.start(web), self.start(self._work)

    def ask(self, query: str) -> str:
        return run(self.database.programs / "psql", "-XAtq", "-c", query)

    def start(self, command: Sequence[str]) -> Program:
        program = self._stack.enter_context(closing(Program(command, {"PLIMSOLL_URL": self.broker.url, "PORT": "0"})))
        self._stack.callback(stop, program.process)
        return program

    def request(self) -> str:
        """Returns the id of its trace."""
        address = re.compile(r"http://127.0.0.1:\d+")
        until(lambda: address.search(self.web.log()), STALL_SECONDS)
        with build_opener(ProxyHandler({})).open(address.findall(self.web.log())[0] + "/send", b"") as response:
            return str(json.load(response)["trace"])

    def mails(self) -> int:
        return int(self.ask("select count(*) from mails"))

    def children(self) -> list[str]:
        return [pid for path in Path(f"/proc/{self.worker.process.pid}/task").glob("*/children") for pid in path.read_text().split()]

    def all_children_wait(self) -> bool:
        return int(self.ask("select count(*) from pg_stat_activity where wait_event = 'PgSleep'")) >= max(len(self.children()), 1)

    def wait(self, condition: Callable[[], bool]) -> None:
        mails, since = 0, time.monotonic()
        while not condition():
            if (now := self.mails()) > mails:
                mails, since = now, time.monotonic()
            assert time.monotonic() - since < STALL_SECONDS and self.worker.process.poll() is None, self.worker.log()[-3_000:]
            time.sleep(0.5)

    def segfault(self) -> None:
        os.kill(int(self.children()[0]), signal.SIGSEGV)
        until(lambda: "died of SIGSEGV" in self.worker.log())

    def deploy(self) -> None:
        """The old worker's jobs outlast its grace period."""
        old, self.worker = self.worker, self.start(self._work)
        old.process.terminate()
        assert old.process.wait(60) == 0, old.log()[-3_000:]

    def kill_broker(self) -> None:
        self.broker.program.close()
        self.broker.start()

    def restart_database(self) -> None:
        self.database.stop()
        self.database.start()


# Holds up the mails beyond a limit, so that each fault meets running jobs, however few there are.
GATE = """
create table gate as select 0 as most;
create function wait_at_gate() returns trigger language plpgsql as $$ begin
    while new.subscriber > (select most from gate) loop perform pg_sleep(0.1); end loop;
    return new;
end $$;
create trigger gate before insert on mails for each row execute function wait_at_gate();
"""


def show(site: Site, count: int) -> bool:
    ask = site.ask
    ask(Path("schema.sql").read_text() + GATE + f"insert into subscribers select generate_series(1, {count})")
    trace, begun = site.request(), time.monotonic()
    for nth, fault in enumerate((site.segfault, site.deploy, site.kill_broker, site.restart_database), 1):
        before = site.mails()
        ask(f"update gate set most = {count * nth // 6}")
        site.wait(lambda: site.mails() > before + count // 12 and site.all_children_wait())  # noqa: B023
        print(f"  {time.monotonic() - begun:.0f} s, {site.mails()} mails: {fault.__name__.replace('_', ' ')}", flush=True)
        fault()
    ask(f"update gate set most = {count}")
    site.wait(lambda: not any(map(site.broker.ask("GET", "queue/newsletter")["messages"].get, ("ready", "delayed", "in_flight"))))
    print(f"  {time.monotonic() - begun:.0f} s: done; {site.mails() - count} runs were repeats of a job that a fault had interrupted")
    findings = {
        "subscribers reached": (ask("select count(distinct subscriber) from mails"), count),
        "children stored": (ask("select count(distinct job) from mails"), count),
        "dead jobs": (site.broker.ask("GET", "queue/newsletter")["messages"]["dead"], 0),
        "reached before the last step": (ask("select reached from reports"), count),
        "traces of all jobs": (ask("select trace from mails union select trace from reports limit 3"), trace),
    }
    for name, (found, right) in findings.items():
        print(f"  {name}: {found}", "" if str(found) == str(right) else f"WRONG, not {right}")
    return all(str(found) == str(right) for found, right in findings.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath, help="a build of plimsoll")
    parser.add_argument("children", type=int, help="100 to 100,000; more than 10,000 do not fit into the queue at once")
    parser.add_argument("--only", nargs="+", choices=COMMANDS, default=COMMANDS)
    arguments = parser.parse_args()
    clear_environment()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    holds = True
    for language in arguments.only:
        print(f"{language}:", flush=True)
        with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
            os.chdir(folder)
            install(language)
            holds &= show(Site(arguments.program, language, stack), arguments.children)
    sys.exit(not holds)


main()
