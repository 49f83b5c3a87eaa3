"""One running application: its web publisher, its worker, and what they have noted."""

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from jobs import OTHER_STEPS, STEPS
from testkit import Program

FRAMEWORKS = ("python", "node", "celery", "dramatiq")
# The name of a step, and the number of its job.
Step = tuple[str, int]


def worker_command(framework: str, name: str, queues: str, module: str = "") -> list[str]:
    python, project, module = [sys.executable, "-m"], os.environ["NODE_PROJECT"], module or f"app_{framework}"
    return {
        "python": [*python, "plimsoll_client", module, "--processes=2"],
        "node": ["node", f"{project}/node_modules/plimsoll-client/dist/command/main.js", f"{project}/{module}.mjs", "--processes=2"],
        "celery": [*python, "celery", "--app=app_celery", "worker", "--concurrency=2", f"--hostname={name}", f"--queues={queues}"],
        "dramatiq": [*python, "dramatiq", "app_dramatiq", "--processes=1", "--threads=2"],
    }[framework]


class Application:
    def __init__(self, name: str, framework: str, queues: int, login: Callable[[], dict[str, str]], kinds: Iterable[str] = STEPS) -> None:
        """`login` gives the environment for reaching the broker, with a new token each time."""
        self.name, self.queues = name, [f"{name}-{nth}" for nth in range(queues)]
        self.programs: dict[str, Program] = {}
        self._scratch = tempfile.TemporaryDirectory()
        self._notes = open(Path(self._scratch.name, "notes"), "a+")
        self._times: dict[Step, list[float]] = {}
        self._partial_line = ""
        shared = {"QUEUES": ",".join(self.queues), "NOTES": self._notes.name, "C_FORCE_ROOT": "1"}
        self._commands = {
            "web": [sys.executable, "-m", "web", "app_python" if framework == "node" else f"app_{framework}", *kinds],
            "worker": worker_command(framework, name, shared["QUEUES"]),
        }
        self._environments = {role: shared | login() for role in self._commands}

    def start(self, role: str, /, *command: str, **variables: str) -> None:
        """A role such as "new worker" is one more worker. One with a command of its own has the web publisher's token."""
        kind = "web" if command else role.split()[-1]
        environment = self._environments[kind] | variables
        self.programs[role] = Program(["setsid", *(command or self._commands[kind])], environment, f"{self._scratch.name}/{role}")

    def end_slow_job(self, number: int) -> None:
        Path(f"{self._notes.name}.{number}").touch()

    def kill(self, role: str) -> None:
        program = self.programs.pop(role)
        with suppress(ProcessLookupError):
            os.killpg(program.process.pid, signal.SIGKILL)
        program.close()

    def stop(self, role: str) -> None:
        """As a supervisor does it."""
        self.programs[role].process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.programs[role].exit_code()
        self.kill(role)

    def times(self) -> dict[Step, list[float]]:
        """When each step was noted."""
        *lines, self._partial_line = (self._partial_line + self._notes.read()).split("\n")
        for step, number, moment in map(str.split, lines):
            self._times.setdefault((step, int(number)), []).append(float(moment))
        return self._times

    def noted(self) -> set[Step]:
        return set(self.times())

    def accepted(self) -> dict[int, str]:
        """The kinds of the jobs that the broker has confirmed, by their numbers."""
        return {number: step.removeprefix("accepted-") for step, number in self.noted() if step.startswith("accepted-")}

    def missing(self) -> set[Step]:
        """What is left to do of the jobs that have been accepted so far."""
        return {(step, number) for number, kind in self.accepted().items() for step in (STEPS | OTHER_STEPS)[kind]} - self.noted()

    def forgo_results(self) -> None:
        """Of the jobs that have returned so far."""
        self._times.update({("read", number): [] for step, number in self.noted() if step == "returned"})

    def logs(self) -> str:
        files = [Path(self._scratch.name, role) for role in dict.fromkeys([*self._commands, *self.programs])]
        return "\n".join(log_tail(f"{self.name}'s {file.name}", file.read_text(errors="replace")) for file in files if file.exists())

    def close(self) -> None:
        for role in list(self.programs):
            self.kill(role)
        self._notes.close()
        self._scratch.cleanup()


def log_tail(name: str, log: str) -> str:
    """Without the frames of stack traces, and the payloads that frameworks print."""
    lines = [line[:300] for line in log.splitlines() if line[:1].strip()]
    return "\n".join([f"--- the log of {name}", *lines[-20:]])
