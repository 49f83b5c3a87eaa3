"""plimsoll-worker: imports modules, and runs the jobs that they define."""

import argparse
import asyncio
import dataclasses
import json
import os
import re
import signal
import socket
import sys
import threading
from collections.abc import Awaitable, Sequence
from importlib import import_module

from . import _log
from ._children import EXIT_MS, CannotStart, Children, Command
from ._consumer import worker_name
from ._errors import PlimsollError
from ._io import logger
from ._jobs import Registry, plans
from ._options import WorkerOptions
from ._signals import NUMBERS
from ._worker import AsyncWorker, BaseWorker, Worker

PROCESSES_MAX = 256
UNITS = {"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "KB": 10**3, "MB": 10**6, "GB": 10**9}


def load(modules: Sequence[str], queues: Sequence[str]) -> list[Registry]:
    """The queues that have jobs after the imports: those with these names, or all."""
    found: list[Registry] = []
    Registry.found, BaseWorker._is_importing = found, True
    sys.path.insert(0, os.getcwd())
    if os.environ.get("DJANGO_SETTINGS_MODULE"):
        import_module("django").setup()
    for module in modules:
        name = os.path.relpath(module)[:-3].replace(os.sep, ".") if module.endswith(".py") and os.path.isfile(module) else module
        if not name or name.startswith("."):
            sys.exit(f"plimsoll-worker: {module!r} is neither a module's name nor a file below {os.getcwd()}")
        try:
            import_module(name)
        except ModuleNotFoundError as error:
            if not f"{name}.".startswith(f"{error.name}."):
                raise
            sys.exit(f"plimsoll-worker: there is no module {module!r} in {os.getcwd()} or on Python's path")
    Registry.found, BaseWorker._is_importing = None, False
    if not (names := [registry.queue.name for registry in found]):
        sys.exit(f"plimsoll-worker: no job is defined in {', '.join(modules)}")
    for name in queues or names:
        if name not in names:
            sys.exit(f"plimsoll-worker: queue {name!r} has no jobs; these have: {', '.join(map(repr, names))}")
        if names.count(name) > 1:
            sys.exit(f"plimsoll-worker: the jobs of queue {name!r} must share one call of job_queue()")
    return [registry for registry in found if registry.queue.name in (queues or names)]


def _size(text: str) -> float:
    if not (found := re.fullmatch(r"(\d*\.?\d+) ?([KMG]i?B)", text)) or not float(found[1]):
        raise argparse.ArgumentTypeError("must be a size such as 512MiB")
    return float(found[1]) * UNITS[found[2]]


def _listen(address: str) -> socket.socket:
    if not (found := re.fullmatch(r"\[?(.*?)]?:(\d+)", address)) or int(found[2]) > 65_535:
        raise argparse.ArgumentTypeError("must be HOST:PORT, such as 0.0.0.0:8080")
    try:
        return socket.create_server((found[1], int(found[2])), family=socket.AF_INET6 if ":" in found[1] else socket.AF_INET)
    except OSError as error:
        sys.exit(f"plimsoll-worker: --health: {error}")


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="plimsoll-worker", description="Imports modules, and runs their jobs.", allow_abbrev=False)
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="such as shop.tasks")
    parser.add_argument("--queue", action="append", default=[], metavar="NAME", help="only this queue; may be repeated")
    where = parser.add_mutually_exclusive_group()
    where.add_argument("--processes", type=int, metavar="N", help="child processes with one job each (default: one for each processor)")
    where.add_argument("--concurrency", type=int, metavar="N", help="no children: so many jobs of each queue in threads or tasks")
    parser.add_argument("--max-jobs", type=int, metavar="N", help="replace a child after so many jobs")
    parser.add_argument("--max-memory", type=_size, metavar="SIZE", help="replace a child after a job that leaves it larger, as in 512MiB")
    parser.add_argument("--health", type=_listen, metavar="ADDRESS", help="answer GET /healthz at this HOST:PORT, for a liveness check")
    parser.add_argument("--grace", type=float, default=25, metavar="SECONDS", help="how long jobs may go on after SIGTERM (default: 25)")
    kills = "how long a child's job may clean up after its timeout or cancellation (default: 5)"
    parser.add_argument("--kill-after", type=float, default=5, metavar="SECONDS", help=kills)
    parser.add_argument("--strict-leases", action="store_true", help="end a job whose lease runs out while the broker is unreachable")
    waits = "how long a job with an unknown name waits for another worker (default: 86400)"
    parser.add_argument("--unknown-job-wait", type=float, default=86_400, metavar="SECONDS", help=waits)
    parser.add_argument("--until-empty", action="store_true", help="end when no job is ready or running")
    parser.add_argument("--log-format", choices=_log.FORMATS, help="default: text, or the handlers that the modules have set up")
    parser.add_argument("--log-level", choices=_log.LEVELS, help="default: info; warning leaves out the jobs that succeed")
    flags = parser.parse_intermixed_args()
    for name in ("processes", "concurrency", "max_jobs"):
        if (count := getattr(flags, name)) is not None and count < 1:
            parser.error(f"--{name.replace('_', '-')} must be at least 1")
    if (flags.processes or 0) > PROCESSES_MAX:
        parser.error(f"--processes must be at most {PROCESSES_MAX}")
    for name in ("grace", "kill_after", "unknown_job_wait"):
        if not getattr(flags, name) >= 0:
            parser.error(f"--{name.replace('_', '-')} must be 0 or more")
    if flags.concurrency and (flags.max_jobs or flags.max_memory):
        parser.error("--max-jobs and --max-memory need child processes, and --concurrency has none")
    if flags.max_memory and sys.platform != "linux":
        parser.error("--max-memory needs Linux")
    if not flags.concurrency and os.name != "posix":
        parser.error("child processes need a Unix system; use --concurrency")
    return flags


def main() -> None:
    flags, directory, environment = _parse(), os.getcwd(), dict(os.environ)

    def leave(*_: object) -> None:
        os._exit(0)

    # Process 1 of a container would ignore a stop during the imports.
    before = {number: signal.signal(number, leave) for number in NUMBERS}
    registries = load(flags.modules, flags.queue)
    _log.set_up(flags.log_format, flags.log_level)
    processors = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    count = flags.concurrency or flags.processes or min(processors, PROCESSES_MAX)
    queues = [registry.queue.name for registry in registries]
    options: WorkerOptions = {"concurrency": count, "grace_ms": flags.grace * 1_000}
    planned = plans(registries, {**options, "strict_leases": flags.strict_leases, "unknown_job_wait_ms": flags.unknown_job_wait * 1_000})
    planned = [dataclasses.replace(plan, logs_ends=True) for plan in planned]
    where = f"concurrency {count}" if flags.concurrency else f"{count} process{'es' * (count > 1)}"
    logger(_log.ENDS).info("%s works on %s with %s", worker_name(), ", ".join(map(repr, queues)), where)
    for number, handler in before.items():
        signal.signal(number, handler)
    try:
        if not flags.concurrency:
            # The children repeat the imports, and so must begin as this process did.
            order = json.dumps([flags.modules, queues, flags.log_format, flags.log_level])
            command = Command([sys.executable, "-m", f"{__package__}._child", order], directory, environment, flags.kill_after * 1_000)
            Worker(planned, Children(command, count, flags.max_jobs, flags.max_memory), flags.health).run(until_empty=flags.until_empty)
        elif any(registry.queue._client._is_async for registry in registries):
            asyncio.run(_ending(AsyncWorker(planned, health=flags.health).run(until_empty=flags.until_empty)))
        else:
            Worker(planned, health=flags.health).run(until_empty=flags.until_empty)
    except (PlimsollError, CannotStart) as error:
        _exit_soon(1)
        sys.exit(f"plimsoll-worker: {error}")
    except Exception:
        # Unlike the interpreter's own report, the log escapes the error's text.
        logger(_log.ENDS).exception("the worker has failed")
        _exit_soon(1)
        sys.exit(1)
    _exit_soon(0)


async def _ending(run: Awaitable[None]) -> None:
    await run
    _exit_soon(0)


def _exit_soon(code: int) -> None:
    """Python waits for the threads and tasks that jobs have left behind."""
    sys.stdout.flush()
    timer = threading.Timer(EXIT_MS / 1_000, os._exit, [code])
    timer.daemon = True
    timer.start()
