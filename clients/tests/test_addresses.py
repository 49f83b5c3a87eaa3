"""Several addresses."""

import fcntl
import os
import signal
import socket
import tempfile

from case import Case
from testkit import Broker, Program, until

UNAVAILABLE = (503, {}, b'{"code":"ERR_UNAVAILABLE","message":"not now"}')
UNKNOWN = (504, {}, b'{"code":"ERR_OUTCOME_UNKNOWN","message":"lost"}')
FULL = (429, {}, b'{"code":"QUEUE_FULL","message":"full"}')
FORBIDDEN = (403, {}, b'{"code":"FORBIDDEN","message":"no"}')


class Addresses(Case):
    def use(self, *urls):
        self.environment["PLIMSOLL_URL"] = ",".join(urls)

    def dead(self, hangs=False):
        """An address that refuses connections, or takes them and says nothing, as a stopped process does."""
        held = self.closing(socket.socket())
        held.bind(("127.0.0.1", 0))
        if hangs:
            held.listen()
        return f"http://127.0.0.1:{held.getsockname()[1]}"

    def test_dead_addresses_cost_no_pause_and_are_not_tried_again(self):
        urls = [self.dead() for _ in range(63)] + [self.broker.url]
        publisher = self.start("publish", "a", "b", client={"url": ", ".join(urls)})
        self.assertEqual([publisher.event().get("id"), publisher.event().get("id")], ["1", "2"])
        self.assertEqual(publisher.exit_code(), 0)
        self.assertEqual(publisher.log().count("trying the next address"), 63)
        self.assertNotIn("next try", publisher.log())

    def test_each_address_is_tried_once_before_a_pause(self):
        urls = [self.dead() for _ in range(3)]
        self.use(*urls)
        worker = self.start("work")
        until(lambda: worker.log().count("next try") >= 2)
        lines = [line for line in worker.log().splitlines() if "no response" in line]
        for line, url, pauses in zip(lines, urls * 2, [False, False, True] * 2, strict=False):
            self.assertIn(url, line)
            self.assertEqual("next try" in line, pauses, line)

    def test_a_failing_address_is_left_and_the_message_stored_once(self):
        for fault in (UNAVAILABLE, UNKNOWN, (502, {}, b"<html>"), "lose"):
            first, second = self.proxy(messages=[fault]), self.proxy()
            self.use(first.url, second.url)
            publisher = self.start("publish", "a", "b")
            self.assertHas(publisher.event(), duplicate=fault == "lose")
            self.assertHas(publisher.event(), duplicate=False)
            self.assertEqual((len(first.seen), len(second.seen)), (1, 2))
        self.assertHas(self.ask("GET"), depth=8)

    def test_a_refusal_is_no_reason_to_leave(self):
        first, second = self.proxy(messages=[FULL]), self.proxy()
        self.use(first.url, second.url)
        self.assertHas(self.publish(), id="1")
        self.assertEqual(second.seen, [])

    def test_an_unknown_outcome_outlasts_a_change_of_address(self):
        for fault, unknown in (("lose", True), (UNKNOWN, True), (UNAVAILABLE, False)):
            self.use(self.proxy(messages=[fault]).url, self.dead(), self.proxy(messages=[FORBIDDEN]).url)
            self.assertHas(self.publish(), status=403, outcome_unknown=unknown)

    def test_a_single_try_is_sent_once(self):
        spare = self.proxy()
        self.use(self.proxy(messages=["lose"]).url, spare.url)
        self.assertHas(self.publish(client={"timeout_ms": 0}), code="CONNECTION_FAILED")
        self.assertEqual(spare.seen, [])

    def test_an_address_that_hangs_leaves_time_for_the_next(self):
        self.use(self.dead(hangs=True), self.broker.url)
        self.assertHas(self.publish(client={"timeout_ms": 15_000}), id="1")

    def test_a_wrong_certificate_is_passed_over(self):
        secure = self.closing(Broker(secure=True))
        self.use(secure.url, self.broker.url)
        self.assertHas(self.publish(), id="1")
        self.use(self.dead(), secure.url)
        self.assertHas(self.publish(), code="TLS_FAILED", outcome_unknown=False)
        self.assertHas(self.publish(client={"ca_file": secure.ca_file}), status=401)

    def test_a_worker_settles_and_goes_on_at_the_next_address(self):
        first, second = self.proxy(ack=[UNAVAILABLE]), self.proxy()
        self.use(first.url, second.url)
        ids = [self.add(), self.add()]
        worker = self.start("work", lease_ms=600_000)
        self.assertEqual([worker.event().get("id"), worker.event().get("id")], ids)
        self.until_queue("totals.acked", 2)
        self.assertEqual((first.posted, second.posted[:3]), (["receive", "ack"], ["ack", "receive", "ack"]))
        self.assertHas(self.ask("GET")["totals"], delivered=2)

    def test_calls_that_fail_together_move_on_once(self):
        self.queue = "together"
        self.ask("PUT")
        first, third = self.closing(Broker()), self.proxy()
        first.ask("PUT", "queue/together")
        self.use(first.url, self.broker.url, third.url)
        self.start("workers", *["together"] * 5)
        until(lambda: first.ask("GET", "queue/together")["waiting"] == 5)
        first.program.process.kill()
        self.until_queue("waiting", 5)
        self.assertEqual(third.seen, [])

    def test_a_stop_is_no_reason_to_leave(self):
        spare = self.proxy()
        self.use(self.broker.url, spare.url)
        # The end of the session is a request after the stop.
        worker = self.start("work", throttles=[{"name": "stop", "limits": [{"count": 1, "per_ms": 1}]}])
        self.until_queue("waiting", 1)
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)
        # The request to end the stream gets only a second. If a busy machine misses that, it is a reason.
        self.assertTrue(spare.seen == [] or "timed out" in worker.log(), (spare.seen, worker.log()))

    def test_a_wrong_list_is_named_without_secrets(self):
        good = self.broker.url
        for cause, urls in [
            ("URL 2 of 2 is empty", [good, ""]),
            ("URL 1 of 2 is empty", [" ", good]),
            ("URL 2 of 3 must look like", [good, "secret", self.dead()]),
            ("URL 2 of 2 must look like", [good, good.replace("//", "//me:secret@")]),
            ("URL 2 of 2 must look like", [good, f"{good}?secret"]),
            ("URL 2 of 2 is given twice", [f"{good}/secret", f"{good}/secret/"]),
            ("at most 64 URLs", [f"{good}/secret{number}" for number in range(65)]),
        ]:
            self.use(*urls)
            mistake = self.publish().get("mistake", "")
            self.assertIn(cause, mistake)
            self.assertNotIn("secret", mistake)

    def test_a_lone_url_keeps_the_commas_in_its_path(self):
        self.use(self.proxy(messages=[FORBIDDEN]).url + "a,b")
        self.assertHas(self.publish(), status=403)

    def test_worker_and_publisher_survive_the_loss_of_a_node(self):
        # A demo chooses its ports before it takes them, so those of the suites that run side by side take turns.
        fcntl.flock(self.closing(open(__file__)), fcntl.LOCK_EX)
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        demo = self.closing(Program([os.environ["PLIMSOLL"], "cluster", "demo", "--json", directory.name]))
        # The demo ends its nodes, and waits for them.
        self.addCleanup(demo.exit_code)
        self.addCleanup(demo.process.terminate)
        # Three unoptimised nodes start slowly beside the other suites.
        nodes = [demo.event(180) for _ in range(3)]
        # In an orderly stop they would take seconds to hand their shards over.
        for node in nodes[1:]:
            self.addCleanup(os.kill, node["pid"], signal.SIGKILL)
        self.use(*(node["url"] for node in nodes))
        self.assertEqual(self.start("declare").event(), {})
        self.publish(headers={"do": "hold"})
        worker = self.start("work", lease_ms=10_000)
        worker.event()
        os.kill(nodes[0]["pid"], signal.SIGKILL)
        worker.release()
        following = self.publish()["id"]
        # On a slow machine the first message may come again.
        until(lambda: worker.event()["id"] == following)
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)
