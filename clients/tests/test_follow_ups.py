"""Jobs that enqueue jobs, when a queue or the disk is full."""

import json
import unittest
from pathlib import Path
from urllib.parse import quote

import test_groups
from case import IS_FULL, LANGUAGE
from harness import Proxy
from testkit import NDJSON, until

DISK = 429, {}, b'{"code": "ERR_LIMITED", "reason": "disk", "message": "refused for disk", "retry_after_ms": 3600000}'
is_long = unittest.skipUnless(IS_FULL, "it outlasts the default timeout")


class Application(test_groups.Application):
    source = Path(__file__).parent / ("node/follow-ups.mjs" if LANGUAGE == "node" else "follow_ups.py")

    def setUp(self):
        super().setUp()
        self.ask("PATCH", max_attempts=1)

    def fill(self, suffix=" full"):
        """Makes a queue that is at its depth, and whose message no worker gets. Returns what makes room."""
        path = f"queue/{quote(self.queue + suffix, safe='')}"
        self.broker.ask("PUT", path, max_queue_depth=1)
        self.broker.ask("POST", f"{path}/messages")
        self.broker.ask("POST", f"{path}/receive", lease_ms=600_000)
        return lambda: self.broker.ask("PATCH", path, max_queue_depth=0)

    def at_level_hard(self):
        proxy = self.proxy()
        proxy.without_receipt = DISK
        return proxy

    def until_pauses(self, worker, ms):
        """Until the worker has paused so long between its tries."""
        until(lambda: sum(int(rest.split()[0]) for rest in worker.log().split("next try in ")[1:-1]) > ms, 120)

    def assertDone(self, *ids):
        for id in ids:
            self.assertHas(self.outcome(id), how="acked", attempts=1)


class Anywhere:
    """What holds with and without child processes."""

    def test_a_job_passes_the_depth_of_the_queues_that_its_worker_serves(self):
        self.ask("PATCH", max_queue_depth=1)
        self.fill(" 2")
        parent, worker = self.add_job("parent", steps=["", "all", " 2"]), self.worker()
        self.assertCountEqual(self.texts(worker, 6), ["parent", "one", *"abc", "one"])
        self.assertDone(parent)
        self.assertNotIn("max_queue_depth", worker.log())

    def test_a_group_passes_the_depth_without_a_second_start_of_its_job(self):
        self.ask("PATCH", max_queue_depth=1)
        self.add_job("parent", steps=["group"])
        self.assertEqual(self.texts(self.worker(), 5), ["parent", *"abc", "last"])

    def test_each_kind_of_publish_shows_the_receipt_after_a_refusal(self):
        proxy = self.at_level_hard()
        parent = self.add_job("parent", steps=["all", "", "group"])
        self.assertEqual(self.texts(self.worker(), 9), ["parent", *"abc", "one", *"abc", "last"])
        self.assertDone(parent)
        self.assertEqual([bool(receipt) for receipt in proxy.receipts[:2]], [False, True])

    def test_another_job_begins_only_when_the_one_that_waits_has_given_way(self):
        self.environment["TURN_MS"] = "2000"
        make_room, waiting = self.fill(), [self.add_job("transaction") for _ in range(3)]
        self.add_job("step", text="other")
        self.assertEqual(self.texts(worker := self.worker(), 4), ["begin", "roll back", "other", "begin"])
        make_room()
        self.assertEqual(self.texts(worker, 5), ["commit", *["begin", "commit"] * 2])
        until(lambda: "gives way to another job" in worker.log())
        self.assertNotIn("failed on message", worker.log())
        self.assertDone(*waiting)

    def test_a_job_does_not_give_way_to_one_of_its_name(self):
        self.environment["TURN_MS"] = "500"
        make_room, waiting, worker = self.fill(), [self.add_job("transaction") for _ in range(2)], self.worker()
        self.until_pauses(worker, 5_000)
        make_room()
        self.assertEqual(self.texts(worker, 4), ["begin", "commit"] * 2)
        self.assertDone(*waiting)

    def test_one_place_is_enough_for_more_next_steps_than_the_queue_holds(self):
        self.environment["TURN_MS"] = "2000"
        self.ask("PATCH", max_messages=3)
        parent = self.add_job("parent", steps=["all"])
        self.assertCountEqual(self.texts(self.worker(), 5), ["parent", "parent", *"abc"])
        self.assertDone(parent)
        self.assertHas(self.ask("GET")["totals"], published=4)

    def test_the_time_limits_of_a_job_stand_still_only_while_it_waits(self):
        self.environment["WORKER"] = json.dumps({"extend_for_ms": 1, "lease_ms": 3_000})
        make_room, parent, worker = self.fill(), self.add_job("timed", steps=[" full", "", "hang"]), self.worker()
        self.until_pauses(worker, 5_500)
        self.assertNotRegex(worker.log(), "handler timed out|time limit")
        make_room()
        self.assertEqual(self.texts(worker, 2), ["parent", "one"])
        self.assertIn("timed out after 4000 ms", self.outcome(parent)["error"])

    @is_long
    def test_a_job_gives_way_after_the_default_timeout(self):
        _, waiting, other, worker = self.fill(), self.add_job("transaction"), self.add_job("step", text="other"), self.worker()
        until(lambda: self.ask("GET")["totals"]["acked"], 120)
        self.assertEqual(self.texts(worker, 3), ["begin", "roll back", "other"])
        self.assertDone(other)
        self.assertHas(self.ask("GET", f"/messages/{waiting}/result"), how=None)

    @is_long
    def test_neither_the_default_timeout_nor_a_stop_uses_an_attempt(self):
        make_room, parent, worker = self.fill(), self.add_job("parent", steps=[" full"]), self.worker()
        self.until_pauses(worker, 32_000)
        self.assertHas(self.ask("GET")["totals"], delivered=1, nacked=0)
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)
        make_room()
        self.worker()
        self.assertDone(parent)


class InChildren(Anywhere, Application):
    def worker(self):
        return self.command(f"--queue={self.queue} 2")

    def add_to_second_queue(self, worker):
        """Returns that queue's path, when the busy worker has given the job back."""
        path = f"queue/{quote(self.queue + ' 2', safe='')}"
        until(lambda: self.broker.send(f"GET /api/v1/{path}").status == 200)
        self.broker.send(f"POST /api/v1/{path}/messages", {"payload": '{"text":"other"}', "headers": {"job": "step"}}, NDJSON)
        until(lambda: self.broker.ask("GET", path)["totals"]["nacked"] or "gives way" in worker.log())
        return path

    def test_a_busy_worker_leaves_the_jobs_of_its_other_queues_to_others(self):
        self.add_job("parent", steps=["hang"])
        self.texts(worker := self.worker(), 1)
        path = self.add_to_second_queue(worker)
        self.assertHas(self.broker.ask("POST", f"{path}/receive", wait_ms=20_000)["messages"][0], attempts=1)
        self.assertHas(self.broker.ask("GET", path)["totals"], delivered=2)

    def test_a_queue_whose_job_was_given_back_gets_the_next_free_place(self):
        make_room, _ = self.fill(), [self.add_job("transaction") for _ in range(2)]
        self.texts(worker := self.worker(), 1)
        self.add_to_second_queue(worker)
        tries = worker.log().count("next try")
        until(lambda: worker.log().count("next try") > tries + 1)
        make_room()
        self.assertEqual(self.texts(worker, 4), ["commit", "other", "begin", "commit"])

    def test_a_job_that_waits_gives_way_to_one_that_was_given_back(self):
        self.environment["TURN_MS"] = "3000"
        self.fill(), self.add_job("transaction")
        self.texts(worker := self.worker(), 1)
        self.add_to_second_queue(worker)
        self.assertEqual(self.texts(worker, 2), ["roll back", "other"])

    def test_a_queue_with_one_name_does_not_take_back_the_place_that_it_gave_to_another(self):
        self.environment.update(TURN_MS="600000", OFFER_AT_ONCE="1")
        path = f"queue/{quote(self.queue + ' 3', safe='')}"
        self.broker.ask("PUT", path)
        _, worker = self.fill(), self.command(f"--queue={self.queue} 3")
        request = f"POST /api/v1/{path}/messages", {"payload": "{}", "headers": {"job": "transaction"}}, NDJSON
        self.broker.send(*request)
        self.assertEqual(self.texts(worker, 1), ["begin"])
        self.assertDone(self.add_job("step", text="first"))
        self.broker.send(*request)
        until(lambda: self.broker.ask("GET", path)["totals"]["delivered"] == 2)
        self.add_job("step", text="second")
        self.assertEqual(self.texts(worker, 3), ["roll back", "first", "second"])


class InProcess(Anywhere, Application):
    def test_the_messages_of_a_plain_handler_give_way_but_not_in_a_circle(self):
        self.environment.update(TURN_MS="500", PLAIN="1")
        make_room, waiting = self.fill(), [self.add_job("transaction") for _ in range(2)]
        self.add_job("step", text="other")
        self.assertEqual(self.texts(worker := self.worker(), 6), [*["begin", "roll back"] * 2, "other", "begin"])
        tries = worker.log().count("next try")
        until(lambda: worker.log().count("next try") > tries + 4)
        make_room()
        self.assertEqual(self.texts(worker, 3), ["commit", "begin", "commit"])
        self.assertDone(*waiting)

    def test_only_one_of_several_jobs_gives_way(self):
        self.environment.update(TURN_MS="500", WORKER=json.dumps({"concurrency": 3}))
        make_room, waiting = self.fill(), [self.add_job("transaction") for _ in range(3)]
        self.add_job("step", text="other")
        self.assertEqual(self.texts(worker := self.worker(), 6), [*["begin"] * 3, "roll back", "other", "begin"])
        make_room()
        self.assertEqual(self.texts(worker, 3), ["commit"] * 3)
        self.assertDone(*waiting)

    def test_what_a_job_leaves_behind_shows_no_receipt_and_holds_up_no_job(self):
        proxy, worker = self.at_level_hard(), self.worker()
        self.assertDone(self.add_job("parent", steps=["", "later"]))
        proxy.receipts.clear()
        worker.release()
        until(lambda: "refused for disk" in worker.log())
        self.assertEqual(set(proxy.receipts), {None})
        self.assertDone(self.add_job("parent", steps=[""]))

    def test_another_broker_gets_no_receipt(self):
        other = self.closing(Proxy(self.broker, {}))
        other.without_receipt = DISK
        parent, _ = self.add_job("parent", steps=[""], options={"url": other.url, "timeout_ms": 500}), self.worker()
        self.assertHas(self.outcome(parent), how="dead")
        self.assertEqual(set(other.receipts), {None})

    def test_a_timeout_that_the_program_has_set_ends_the_wait(self):
        self.environment["TURN_MS"] = "1"
        self.ask("PATCH", max_queue_depth=1)
        self.fill()
        parent = self.add_job("parent", steps=["", " full"], options={"timeout_ms": 2_000})
        self.assertEqual(self.texts(self.worker(), 2), ["parent", "one"])
        self.assertHas(self.outcome(parent), how="dead")

    def test_a_job_that_waits_can_be_cancelled(self):
        self.environment["WORKER"] = json.dumps({"lease_ms": 3_000})
        _, parent, worker = self.fill(), self.add_job("parent", steps=[" full"]), self.worker()
        self.until_pauses(worker, 0)
        self.ask("DELETE", f"/messages/{parent}?running=true")
        self.assertDone(self.add_job("parent", steps=[]))
