"""Workers: outcomes, leases, restarts and stops."""

import re
import signal

from case import IS_FAKE, LANGUAGE, ROOT, Case, also_on_fake, needs_own_process
from testkit import until


class Worker(Case):
    @also_on_fake
    def test_a_message_arrives_as_it_was_published(self):
        fields = {
            "headers": {"Größe": "1\n2"},
            "content_type": "application/x-ndjson",
            "correlation_id": "c",
            "priority": 0,
            "fairness_key": "顧客",
        }
        self.start("publish", list(range(256)), "", "🦀\n", **fields)
        worker = self.start("work", consumer="one")
        for payload in (bytes(range(256)), b"", "🦀\n".encode()):
            self.assertHas(worker.event(), payload=payload.hex(), attempts=1, lease_lost=False, **fields)
        self.publish('["é"]', headers={"do": "parse"})
        worker.event()
        self.assertEqual(worker.event(), {"text": '["é"]', "json": ["é"]})
        self.until_queue("totals.acked", 4)
        if not IS_FAKE:
            self.assertHas(self.ask("GET", "/consumers")["consumers"][0], name="one")

    @also_on_fake
    def test_a_queue_takes_large_messages_when_it_says_so(self):
        self.assertHas(self.publish("x" * 300_000), status=413)
        self.calls(["update", {"max_payload_bytes": 300_000}])
        self.publish("x" * 300_000)
        self.assertEqual(len(self.start("work").event()["payload"]), 600_000)

    @also_on_fake
    def test_an_error_gives_back_and_a_reject_does_not(self):
        self.ask("PATCH", max_attempts=2, retry_delay_ms=0)
        for do in ("fail", "reject", "nothing"):
            self.add(do)
        self.start("work")
        self.until_queue("depth", 0)
        failed, rejected = self.ask("GET", "/dead")["dead"]
        self.assertHas(failed, reason="attempts", attempts=2)
        self.assertRegex(failed["error"], r"Error: no luck .x+; caused by \w*Error: refused y+ at behave \(driver\.\w+:\d+\)")
        self.assertHas(rejected, reason="rejected", attempts=1, error="not a job")

    def test_the_lease_is_extended_even_while_the_worker_stops(self):
        self.add("hold")
        worker = self.start("work", lease_ms=9_000)
        worker.event()
        worker.process.terminate()
        ends = set()

        def is_extended():
            ends.add(self.ask("GET", "/messages/1").get("until_ms"))
            return max(ends - {None}, default=0) - min(ends - {None}, default=0) > 1_000

        until(is_extended)
        worker.release()
        self.assertEqual(worker.exit_code(), 0)
        self.assertHas(self.ask("GET")["totals"], acked=1, delivered=1)

    @also_on_fake
    def test_a_stuck_handler_loses_its_message(self):
        self.ask("PATCH", max_attempts=1_000)
        self.add("hang")
        worker = self.start("work", lease_ms=1_500, extend_for_ms=0)
        attempts = worker.event()["attempts"]
        self.assertEqual(worker.event(), {"lease_lost": True})
        self.assertHas(self.ask("POST", "/receive", wait_ms=20_000, lease_ms=600_000)["messages"][0], attempts=attempts + 1)
        worker.release()
        following = self.add()
        self.assertHas(worker.event(), id=following)
        until(lambda: "the ack of message 1 failed" in worker.log())

    def test_a_handler_learns_of_a_refused_extension(self):
        self.proxy(extend=[(410, {}, b'{"code":"GONE","message":"gone"}')] * 9)
        self.add("hang")
        worker = self.start("work", lease_ms=3_000)
        worker.event()
        self.assertEqual(worker.event(), {"lease_lost": True})

    def test_a_failed_receive_or_ack_is_repeated(self):
        proxy = self.proxy(receive=[(502, {}, b"")], ack=[(503, {}, b""), "lose"])
        self.add()
        self.start("work")
        until(lambda: proxy.posted[:6] == ["receive", "receive", "ack", "ack", "ack", "receive"])
        self.assertHas(self.ask("GET")["totals"], acked=1, delivered=1)

    def test_a_restart_behind_a_balancer_costs_short_pauses_and_no_attempt(self):
        starting = 503, {"Retry-After": 1, "Connection": "close"}, b'{"code": "ERR_UNAVAILABLE", "message": "starting"}'
        pages = [(status, {"Connection": "close"}, b"<html>") for status in (502, 503, 504)]
        self.proxy(healthz=[starting], receive=[starting, starting, None, *pages], ack=[starting, starting, None, *pages])
        self.add(), self.add()
        worker = self.start("work")
        self.until_queue("totals.acked", 2)
        self.assertHas(self.ask("GET")["totals"], delivered=2)
        until(lambda: worker.log().count("next try in") >= 10)
        self.assertLessEqual(max(map(int, re.findall(r"next try in (\d+) ms", worker.log()))), 500)

    def test_worker_and_publisher_survive_restarts(self):
        for number in (signal.SIGKILL, signal.SIGTERM):
            self.add("hold")
            worker = self.start("work", concurrency=2)
            worker.event()
            self.broker.program.process.send_signal(number)
            self.broker.program.exit_code()
            self.broker.program.close()
            try:
                publisher = self.start("publish", "a")
                worker.release()
                until(lambda w=worker, p=publisher: "/ack" in w.log() and "/receive" in w.log() and "next try" in p.log())
            finally:
                self.broker.start()
            self.assertHas(worker.event(), id=publisher.event()["id"])
            worker.process.terminate()
            self.assertEqual(worker.exit_code(), 0)
            self.assertHas(self.ask("GET"), depth=0)

    @also_on_fake
    def test_a_signal_finishes_the_messages_in_progress_and_takes_no_more(self):
        for _ in range(5):
            self.add("hold")
        worker = self.start("work", concurrency=3)
        self.assertEqual({worker.event()["id"] for _ in range(3)}, {"1", "2", "3"})
        worker.process.send_signal(signal.SIGINT)
        until(lambda: "stopping" in worker.log())
        worker.release()
        self.assertEqual(worker.exit_code(), 0)
        self.assertHas(self.ask("GET")["totals"], acked=3, delivered=3)

    def test_a_message_that_crosses_the_stop_is_handled(self):
        self.proxy(receive=["hold"])
        self.add()
        worker = self.start("work")
        self.until_queue("messages.in_flight", 1)
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)
        self.assertHas(self.ask("GET")["totals"], acked=1)

    def test_a_signal_ends_a_pause(self):
        self.proxy(receive=[(503, {"Retry-After": 600}, b"")])
        worker = self.start("work")
        until(lambda: "next try" in worker.log())
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)

    @needs_own_process
    def test_a_second_signal_ends_the_process(self):
        self.add("hold")
        worker = self.start("work")
        worker.event()
        worker.process.terminate()
        until(lambda: "stopping" in worker.log())
        until(lambda: worker.process.terminate() or worker.process.poll())
        self.assertEqual(worker.exit_code(), -signal.SIGTERM)

    def test_a_deleted_queue_ends_the_worker(self):
        worker = self.start("work", concurrency=12)
        self.until_queue("waiting", 1)
        self.assertEqual(worker.log(), "")
        self.ask("DELETE")
        self.assertHas(worker.event(), code="QUEUE_NOT_FOUND")
        self.assertEqual(worker.exit_code(), 1)

    def test_the_example_of_the_readme(self):
        readme = (ROOT / "clients" / LANGUAGE / "README.md").read_text()
        suffix, text = re.search(r"Save this as `\w+(\.\w+)`.*?```\w+\n(.*?)```", readme, re.S).groups()
        # As the main README has left it.
        self.broker.ask("PUT", "queue/jobs")
        for _ in range(2):
            example = self.program(self.file(text, suffix))
            self.assertEqual(example.line(), "hello\n")
            example.process.terminate()
            self.assertEqual(example.exit_code(), 0)
        self.assertHas(self.broker.ask("GET", f"queue/{LANGUAGE}-jobs")["totals"], acked=2)

    def test_https_to_a_plain_port_ends_the_worker(self):
        worker = self.start("work", client={"url": self.broker.url.replace("http:", "https:")})
        self.assertHas(worker.event(), code="TLS_FAILED")

    def test_connections_do_not_grow_with_concurrency(self):
        for connect, route in ((self.relay, b"/stream "), (self.proxy, None)):
            between, acked = connect(), self.ask("GET")["totals"]["acked"]
            for do in ("answer", "nothing"):
                self.start("call", ["publish_all", ["1"] * 150, {"headers": {"do": do}}], client={"url": self.broker.url})
            worker = self.start("work", concurrency=1_000)
            self.until_queue("totals.acked", acked + 300)
            self.until_queue("waiting", 1)
            self.assertLess(len(between.opened if route else between.peers), 50)
            self.assertTrue(route in b"".join(between.requests) if route else "stream" not in between.seen)
            worker.process.terminate()
            self.assertEqual(worker.exit_code(), 0)

    @also_on_fake
    def test_work_that_was_not_done_is_not_acknowledged(self):
        self.assertIn("generator", self.start("work", "a generator").event()["mistake"])
        self.ask("PATCH", max_attempts=1)
        for do in ("generator", "function", "background"):
            self.add(do)
        self.start("work")
        self.until_queue("depth", 0)
        self.assertHas(self.ask("GET")["totals"], acked=0, dead=3)

    @also_on_fake
    def test_no_failure_of_a_job_ends_the_worker(self):
        self.ask("PATCH", max_attempts=1)
        for do in ("cancelled", "unprintable", "nothing"):
            self.add(do)
        self.start("work")
        self.until_queue("depth", 0)
        self.assertHas(self.ask("GET")["totals"], acked=1, nacked=2)

    @also_on_fake
    def test_a_handler_that_times_out_fails_and_frees_its_place(self):
        self.ask("PATCH", max_attempts=1)
        ids = [self.add("stuck"), self.add("stuck")]
        worker = self.start("work", timeout_ms=200)
        self.until_queue("totals.dead", 2)
        # A thread may be so late that it begins after its timeout, and after the next one.
        self.assertCountEqual([worker.event()["id"] for _ in ids], ids)
        self.assertEqual({one["error"] for one in self.ask("GET", "/dead")["dead"]}, {"TimeoutError: the handler timed out after 200 ms"})
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)

    @also_on_fake
    def test_a_handler_chooses_the_time_of_its_retry_or_holds_its_queue(self):
        self.add("later"), self.add("limit queue"), self.add()
        self.start("work")
        self.until_queue("totals.delivered", 2)
        self.until_queue("messages.in_flight", 0)
        self.assertHas(self.ask("GET", "/messages/1/result"), state="delayed", attempts=1)
        self.assertEqual(self.ask("POST", "/receive")["messages"], [])

    def test_a_worker_that_has_failed_can_run_again(self):
        self.ask("DELETE")
        worker = self.start("again")
        self.assertHas(worker.event(), code="QUEUE_NOT_FOUND")
        self.ask("PUT")
        worker.release()
        id = self.add()
        self.assertHas(worker.event(), id=id)
