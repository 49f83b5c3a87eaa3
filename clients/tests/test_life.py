"""A job's life: the worker's log, hooks, cleaning up after a timeout, and rules for one job name."""

import json
import os
import re
import socket
import sys
import time
import unittest
from datetime import datetime
from pathlib import Path

from case import CLIENT, DRIVER, IS_FULL, LANGUAGE, SUFFIX, Case, also_on_fake, needs_own_process
from testkit import until

HOSTILE = 'é"\n2030-01-01T00:00:00.000Z INFO outcome=done\r\x1b[2J\x9b\u2028\u202e'
long = unittest.skipUnless(IS_FULL, "only with PLIMSOLL_FULL=1")
only_node = unittest.skipUnless(LANGUAGE == "node", "only in Node")
# Both clients for Python share this code.
once_for_python = unittest.skipIf(CLIENT == "asyncio" and not IS_FULL, "with asyncio only with PLIMSOLL_FULL=1")


@needs_own_process
class Life(Case):
    def setUp(self):
        super().setUp()
        self.ask("PATCH", result_retention_ms=600_000, retry_delay_ms=1)
        self.allow_attempts(1)
        self.environment.update(QUEUE=self.queue, PYTHONPATH=str(DRIVER.parent))

    def allow_attempts(self, most):
        """The application then lacks the jobs that ask for more, because they would keep its worker from starting."""
        self.ask("PATCH", max_attempts=most)
        lines = (Path(__file__).parent / ("node/life.mjs" if LANGUAGE == "node" else "life.py")).read_text().splitlines(keepends=True)
        kept = (line for line in lines if all(int(asked) <= most for asked in re.findall(r"(?i)max_?attempts\W+(\d+)", line)))
        self.module = Path(self.file("".join(kept), SUFFIX))

    def command(self, *flags):
        if LANGUAGE == "node":
            return self.program(DRIVER.parent / "node_modules/.bin/plimsoll-worker", self.module, *flags)
        return self.program(Path(sys.executable).with_name("plimsoll-worker"), self.module.stem, *flags)

    def enqueue(self, job, do="", text=""):
        return self.add(payload=json.dumps({"do": do, "text": text}), job=job)

    def outcome(self, id):
        return self.ask("GET", f"/messages/{id}/result?wait_ms=25000")

    def events(self, worker):
        """All of them, up to the only hook for a stop."""
        events = [worker.event()]
        while events[-1].get("hook") != "stop":
            events.append(worker.event())
        self.assertEqual(worker.exit_code(), 0, worker.log())
        return events

    def run_jobs(self, *flags):
        self.allow_attempts(2)
        self.enqueue("plain", "log", HOSTILE), self.enqueue("twice", "fail", HOSTILE), self.add(payload="hook")
        self.add(job=HOSTILE), self.enqueue("plain", "later")
        worker = self.command("--unknown-job-wait=0", *flags)
        self.until_queue("messages.dead", 3)
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)
        self.assertNotRegex(worker.log(), "[\r\x1b\x9b\u2028\u202e]")
        return worker.log().splitlines()

    @once_for_python
    def test_each_end_and_each_line_of_a_job_is_one_line_of_json(self):
        lines = [json.loads(line) for line in self.run_jobs("--processes=1", "--log-format=json")]
        ends = sorted((one["id"], one["attempt"], one["job"], one["outcome"], one["level"]) for one in lines if "outcome" in one)
        expected = [("1", 1, "plain", "done", "info"), ("3", 1, None, "done", "info")]
        for id, job in (("2", "twice"), ("4", HOSTILE), ("5", "plain")):
            expected += [(id, 1, job, "failed", "warning"), (id, 2, job, "dead", "error")]
        self.assertEqual(ends, sorted(expected))
        dead = next(one for one in lines if one.get("outcome") == "dead" and one["id"] == "2")
        self.assertEqual((dead["queue"], type(dead["duration_ms"]), HOSTILE in dead["error"]), (self.queue, int, True))
        self.assertAlmostEqual(datetime.fromisoformat(dead["time"].replace("Z", "+00:00")).timestamp(), time.time(), delta=600)
        self.assertHas(next(one for one in lines if one.get("message") == HOSTILE), job="plain", id="1", attempt=1, level="info")
        self.assertTrue(any(one.get("id") == "2" and self.module.name in one.get("trace", "") for one in lines), lines)

    @once_for_python
    def test_users_text_forges_no_line_of_text(self):
        # Node's console stays as it is unless a format is given.
        lines = self.run_jobs("--concurrency=1", *["--log-format=text"] * (LANGUAGE == "node"))
        pair = r' \w+=([\w./:@+-]+|"([^"\\]|\\.)*")'
        for line in lines:
            self.assertRegex(line, rf"^(    .*|(?!2030-01-01T00:00:00)[\d-]+T[\d:.]+Z [A-Z]+({pair})+)$")
        self.assertEqual(sum(bool(re.search(r" job=plain id=1 attempt=1 duration_ms=\d+ outcome=done$", line)) for line in lines), 1)
        self.assertEqual(sum(bool(re.search(r' job=plain id=1 attempt=1 .*message="é\\"\\n2030', line)) for line in lines), 1)

    def test_a_job_that_a_hook_has_skipped_is_not_logged_as_done(self):
        self.environment["SKIPS"] = "1"
        for where in ("--processes=1", "--concurrency=1"):
            ids = [self.enqueue("plain", do) for do in ("skip", "", "forget")]
            self.events(worker := self.command(where, "--until-empty"))
            self.assertEqual([self.outcome(id)["how"] for id in ids], ["acked", "acked", "dead"])
            self.assertEqual(self.outcome(ids[0])["result"], "cached")
            self.assertEqual(re.findall(r"outcome=(\w+)", worker.log()), ["skipped", "done", "dead"])

    @once_for_python
    def test_an_outage_is_one_warning_with_reminders_and_a_line_at_its_end(self):
        self.environment.update(MORE_QUEUES="9", REMINDER_MS="1000")
        worker = self.command("--concurrency=1", "--log-level=warning")
        self.outcome(self.enqueue("plain"))
        began = time.monotonic()
        self.broker.program.close()
        try:
            until(lambda: worker.log().count("\n") >= 3)
        finally:
            self.broker.start()
        self.outcome(self.enqueue("plain"))
        self.assertLessEqual(worker.log().count("\n"), 2 + time.monotonic() - began)
        until(lambda: "is back" in worker.log())
        self.assertRegex(worker.log(), r"^.*is unavailable.*\n(.*is still unavailable after \d+ s.*\n)+.*is back after \d+ s.*\n$")

    @only_node
    def test_a_log_of_the_program_gets_each_retry(self):
        self.proxy(receive=[(502, {}, b"")] * 3)
        self.environment["OWN_LOG"] = "1"
        self.events(worker := self.command("--concurrency=1", "--until-empty"))
        self.assertGreaterEqual(worker.log().count("next try"), 3)

    @only_node
    def test_a_job_whose_timer_ends_the_child_of_its_hooks_does_not_run_again(self):
        worker, id = self.command("--processes=1"), self.enqueue("plain", "leave a timer")
        self.assertEqual([worker.event().get("hook", "job") for _ in range(4)], ["start", "job", "start", "failure"])
        self.assertHas(self.outcome(id), how="dead")

    @long
    def test_a_level_leaves_out_the_jobs_that_succeed(self):
        self.enqueue("plain"), self.enqueue("plain", "later")
        worker = self.command("--concurrency=1", "--until-empty", "--log-level=warning")
        self.events(worker)
        self.assertEqual(re.findall(r"outcome=(\w+)", worker.log()), ["dead"])

    def test_a_timeout_or_a_cancellation_lets_finally_run_and_a_crash_reaches_the_hook(self):
        worker = self.command("--processes=1", "--kill-after=600")
        for job, cancelled in (("timed", False), ("plain", True)):
            id = self.enqueue(job, "sleep")
            if not cancelled:
                self.assertHas(worker.event(), hook="start")
            pid = worker.event()["pid"]
            if cancelled:
                self.ask("DELETE", f"/messages/{id}?running=true")
            self.assertEqual(worker.event(), {"cleans_up": True, "cancelled": cancelled})
            self.assertEqual(worker.event(), {"hook": "stop", "pid": pid, "has_pool": True})
            self.assertHas(worker.event(), hook="start")
            if not cancelled:
                error = "TimeoutError: the handler timed out after 2000 ms"
                self.assertEqual(worker.event(), {"hook": "failure", "id": id, "error": error, "has_pool": True})
            self.assertHas(self.outcome(id), how="cancelled" if cancelled else "dead")
        id = self.enqueue("plain", "crash")
        self.assertHas(worker.event(), hook="start")
        self.assertHas(worker.event(), hook="failure", id=id, error="the worker process died of SIGKILL")
        until(lambda: re.findall(r"outcome=(\w+)", worker.log()) == ["dead", "cancelled", "dead"])

    @once_for_python
    def test_a_job_that_does_not_end_is_killed_after_its_time_to_clean_up(self):
        worker, id = self.command("--processes=1", "--kill-after=0.5"), self.enqueue("timed", "stubborn")
        pid = worker.event()["pid"]
        self.assertIn("timed out", self.outcome(id)["error"])
        self.assertRaises(ProcessLookupError, os.kill, pid, 0)

    @once_for_python
    def test_a_job_that_fails_during_a_stop_reaches_the_hook(self):
        worker, id = self.command("--processes=1"), self.enqueue("plain", "fail at stop")
        worker.event(), worker.event()
        worker.process.terminate()
        self.assertEqual([(one["hook"], one.get("error")) for one in self.events(worker)], [("failure", "too late"), ("stop", None)])
        self.assertHas(self.outcome(id), how="dead")

    @long
    def test_a_worker_whose_hook_for_the_start_fails_takes_no_job(self):
        self.enqueue("plain")
        self.environment["BROKEN"] = "1"
        commands = [self.command(where, "--log-level=error") for where in ("--processes=1", "--concurrency=1")]
        for worker in (self.program(self.module, "embedded"), *commands):
            self.assertEqual((worker.exit_code(), "no database" in worker.log()), (1, True))
        self.assertNotRegex("".join(worker.log() for worker in commands), "\nFORGED|\x1b")
        self.assertHas(self.ask("GET")["totals"], delivered=0)

    @also_on_fake
    def test_a_job_has_its_own_attempts_back_off_and_hook_and_a_handler_gets_the_nameless(self):
        self.allow_attempts(99)
        self.ask("PATCH", retry_delay_ms=600_000)
        crashed = self.enqueue("twice")
        for _ in range(2):
            self.ask("POST", "/nack", receipt=self.ask("POST", "/receive")["messages"][0]["receipt"], delay_ms=0)
        twice, patient, plain = self.enqueue("twice", "fail", "no"), self.enqueue("patient", "fail"), self.enqueue("plain")
        nameless, worker = self.add(payload="webhook"), self.program(self.module, "embedded")
        hooks = [(one["hook"], one.get("id")) for one in self.events(worker)]
        self.assertEqual(hooks, [("start", None), *((hook, id) for id in (crashed, twice) for hook in ("own", "failure")), ("stop", None)])
        self.assertHas(self.outcome(crashed), how="dead", error="the job has used its 2 attempts")
        self.assertHas(self.outcome(twice), how="dead", attempts=2)
        self.assertEqual([self.outcome(id)["result"] for id in (plain, nameless)], [True, "WEBHOOK"])
        self.assertHas(self.ask("GET", f"/messages/{patient}/result"), state="delayed", attempts=1)
        self.assertIn("the hook is broken", worker.log())
        [schedule] = self.calls(["schedule", "one", {}])
        self.assertHas(schedule["value"]["message"], payload='{"do":"log"}', headers={"job": "plain"})

    def test_a_worker_whose_job_asks_for_more_attempts_than_its_queue_has_does_not_start(self):
        self.allow_attempts(99)
        self.ask("PATCH", max_attempts=5)
        self.enqueue("plain")
        worker = self.command("--concurrency=1", "--until-empty")
        self.assertEqual(worker.exit_code(), 1)
        self.assertIn("asks for 99 attempts", worker.log())
        self.assertHas(self.ask("GET")["totals"], delivered=0)

    @once_for_python
    def test_a_worker_has_a_name_and_a_job_waits_for_its_own_delay(self):
        self.allow_attempts(99)
        id, worker = self.enqueue("patient", "fail"), self.program(self.module, "embedded")
        self.events(worker)
        self.assertGreater(self.ask("GET", f"/messages/{id}")["until_ms"], time.time() * 1_000 + 3_000_000)
        self.assertHas(self.ask("GET", "/consumers")["consumers"][0], name=f"{socket.gethostname()}:{worker.process.pid}")

    @once_for_python
    def test_a_job_that_publishes_while_the_broker_is_down_finishes(self):
        signal = Path(f"{self.module}.down")
        id, worker = self.enqueue("plain", "publish", str(signal)), self.command("--processes=1")
        worker.event(), worker.event()
        self.broker.program.close()
        try:
            signal.touch()
            self.assertEqual(worker.event(), {"publishes": True})
            # One line is the parent's, and one the child's.
            until(lambda: worker.log().count("the broker is unavailable") == 2)
            # Outside a job, a publish gives up after 30 s.
            time.sleep(33 if IS_FULL else 0)
        finally:
            self.broker.start()
        self.assertHas(self.outcome(id), how="acked", attempts=1)
        self.assertHas(self.outcome("2"), how="acked")
