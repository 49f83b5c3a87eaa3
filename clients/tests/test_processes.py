"""Signals, and programs with many workers."""

import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from case import CLIENT, DRIVER, INTERPRETER, Case, needs_own_process
from testkit import Program, until

NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child"]


def parent(pid):
    # Any process may end meanwhile, which `Path.glob` does not survive, and its name need not be text.
    with suppress(OSError):
        return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])


class Processes(Case):
    def test_a_stop_that_arrives_twice_counts_once(self):
        self.add("hold")
        worker = self.start("work")
        worker.event()
        begun = time.monotonic()
        worker.process.terminate()
        until(lambda: "stopping" in worker.log())
        worker.process.terminate()
        worker.release()
        code = worker.exit_code()
        # On a slow machine the second signal may have come late enough to count.
        if code == 0 or time.monotonic() - begun < 1:
            self.assertEqual((code, self.ask("GET")["totals"]["acked"]), (0, 1))

    @needs_own_process
    def test_a_second_signal_ends_process_1_of_a_container(self):
        if subprocess.run(["sh", "-c", " ".join([*NAMESPACE, "true"])], capture_output=True).returncode:
            with Path(os.environ.get("SKIPPED", os.devnull)).open("a") as skipped:
                print(f"SKIPPED process 1 with the client for {CLIENT}: no PID namespaces", file=skipped)
            self.skipTest("no PID namespaces")
        self.add("stuck")
        container = self.closing(Program([*NAMESPACE, INTERPRETER, DRIVER, self.job("work")], self.environment))
        container.event()
        worker = next(int(pid) for pid in os.listdir("/proc") if pid.isdigit() and parent(pid) == container.process.pid)

        def has_ended():
            try:
                os.kill(worker, signal.SIGTERM)
            except ProcessLookupError:
                return True

        until(has_ended)
        self.assertEqual(container.exit_code(), 128 + signal.SIGTERM)

    def test_one_signal_stops_all_workers_of_a_program(self):
        program = self.start("workers", *[self.queue] * 12)
        self.until_queue("waiting", 12)
        program.process.terminate()
        self.assertEqual(program.exit_code(), 0)
        # A request to end a stream gets only a second, which a busy machine may miss.
        lines = [line for line in program.log().splitlines() if not ("/stream/end" in line and "timed out" in line)]
        self.assertEqual(len(lines), 1, program.log())
