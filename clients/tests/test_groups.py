"""Groups, cancelling a running job, and progress."""

import json
import os
import sys
import unittest
from pathlib import Path
from urllib.parse import quote

from case import CLIENT, DRIVER, LANGUAGE, SUFFIX, Case, also_on_fake, needs_own_process
from testkit import NDJSON, Broker, until

CHANGING = ["changing", *"abcdef", ["changing"]]
FULL = 429, {}, b'{"code": "QUEUE_FULL", "message": "full", "retry_after_ms": 50}'


@needs_own_process
class Application(Case):
    source = Path(__file__).parent / ("node/groups.mjs" if LANGUAGE == "node" else "groups.py")

    def setUp(self):
        super().setUp()
        self.ask("PATCH", result_retention_ms=600_000)
        self.module = Path(self.file(self.source.read_text(), SUFFIX))
        self.environment.update(QUEUE=self.queue, PYTHONPATH=str(DRIVER.parent))

    def enqueue(self, *trees, **options):
        caller = self.program(self.module, json.dumps([(tree, options) for tree in trees]))
        return [caller.event() for _ in trees]

    def worker(self):
        return self.program(self.module, "[]")

    def command(self, *more, where="--processes=1", suffix=""):
        flags = where, f"--queue={self.queue}{suffix}", *more
        if LANGUAGE == "node":
            return self.program(DRIVER.parent / "node_modules/.bin/plimsoll-worker", self.module, *flags)
        return self.program(Path(sys.executable).with_name("plimsoll-worker"), self.module.stem, *flags)

    def add_job(self, name, priority=4, **arguments):
        line = {"payload": json.dumps(arguments), "headers": {"job": name}, "priority": priority}
        return self.broker.send(f"POST /api/v1/queue/{quote(self.queue, safe='')}/messages", line, NDJSON).json()["results"][0]["id"]

    def outcome(self, id):
        return self.ask("GET", f"/messages/{id}/result?wait_ms=25000")

    def ignore_receipts(self):
        """As a proxy may do, so that a job gets no room by its receipt."""
        self.proxy().passed.remove("Job-Receipt")

    def texts(self, worker, count):
        return [worker.event()["text"] for _ in range(count)]


class Groups(Application):
    @also_on_fake
    def test_a_tree_is_stored_once_and_each_last_step_follows_its_members(self):
        tree = ["last", "a", ["third", ["second", "first"]], ["empty"]]
        first, again, *others, foreign = self.enqueue(tree, tree, tree[:-1], ["last", "b", *tree[2:]], ["elsewhere", "a"], group="g")
        self.assertEqual(again["value"], {**first["value"], "duplicate": True})
        for other in others:
            self.assertHas(other, status=409, key="g")
        self.assertIn("one queue", foreign["mistake"])
        worker = self.worker()
        self.assertEqual([text for text in self.texts(worker, 5) if text not in ("a", "empty")], ["first", "second", "third"])
        self.assertHas(worker.event(), text="last", group={"acked": 3, "failed": 0, "open": 0}, headers={"job": "step"})
        self.assertHas(self.ask("GET")["totals"], published=6)

    @also_on_fake
    def test_only_a_job_that_asks_for_it_follows_an_incomplete_group(self):
        trees = ["last", "a", "reject"], ["partial", "reject"], ["last", "b", ["inner", "c"]]
        strict, partial, cancelled = (one["value"]["id"] for one in self.enqueue(*trees))
        self.ask("DELETE", f"/messages/{cancelled}")
        self.assertHas(self.outcome(cancelled), how="cancelled")
        self.until_queue("messages.ready", 3)
        worker = self.worker()
        self.assertHas(self.outcome(strict), how="dead", error="its group is incomplete: 1 acked, 1 failed, 0 open")
        self.assertHas(self.outcome(partial), how="acked")
        self.assertEqual(self.texts(worker, 3), ["a", "reject", "reject"])
        self.assertHas(worker.event(), text="partial", group={"acked": 0, "failed": 1, "open": 0})

    @also_on_fake
    def test_a_job_that_is_retried_after_its_children_repeats_none(self):
        groups = [["last", "a"], ["last", "b"], ["other", "a"]]
        # Its low priority lets all that the first attempt has made end before the second.
        parent, worker = self.add_job("parent", 0, attempts=[groups, groups]), self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=2)
        self.assertCountEqual(self.texts(worker, 6), [*"aab", "last", "last", "other"])
        self.assertHas(self.ask("GET")["totals"], published=7)

    @also_on_fake
    def test_a_retry_with_other_items_takes_its_complete_group(self):
        worker = self.worker()
        for published, options in ((5, {}), (10, {"group": "g"})):
            attempts = [[["last", "a", ["inner", "b"]]], [["last", "c"]], [["last", *"cde"]]]
            self.assertHas(self.outcome(self.add_job("parent", 0, attempts=attempts, **options)), how="acked", attempts=3)
            self.assertCountEqual(self.texts(worker, 4), ["a", "b", "inner", "last"])
            self.assertHas(self.ask("GET")["totals"], published=published)
        until(lambda: worker.log().count("keeps its complete group") == 4)

    def retry_half_stored(self, **options):
        """The first attempt fails at its last item. Returns what runs before the last step."""
        attempts = [[["last", "a", "gone", ["inner", "b", "c" * 33_000]]], [["last", "a", ["inner", "b"], "new"]]]
        parent = self.add_job("parent", 0, attempts=attempts, **options)
        self.ask("PATCH", max_payload_bytes=32_768, retry_delay_ms=500)
        worker = self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=2)
        texts = list(iter(lambda: worker.event()["text"], "last"))
        until(lambda: not any(map(self.ask("GET")["messages"].get, ("ready", "delayed", "in_flight", "dead"))))
        until(lambda: "replaces its incomplete group" in worker.log())
        return texts

    @also_on_fake
    def test_a_retry_with_other_items_replaces_its_incomplete_group(self):
        self.assertCountEqual(self.retry_half_stored(), ["a", "gone", "b", "a", "b", "inner", "new"])

    @also_on_fake
    def test_no_member_of_an_atomic_group_runs_twice(self):
        self.assertCountEqual(self.retry_half_stored(atomic=True), ["a", "b", "inner", "new"])

    @also_on_fake
    def test_an_atomic_group_outside_a_job_waits_for_its_last_member(self):
        self.ask("PATCH", max_payload_bytes=32_768)
        self.enqueue(["never", "held", "c" * 33_000], ["last", "a"], atomic=True)
        self.assertEqual(self.texts(self.worker(), 2), ["a", "last"])
        self.assertHas(self.ask("GET")["messages"], delayed=2)

    @also_on_fake
    def test_one_attempt_cannot_give_two_groups_one_name(self):
        self.ask("PATCH", max_attempts=1)
        parent, _ = self.add_job("parent", attempts=[[["last", "a"], ["last", "b"]]], group="g"), self.worker()
        self.assertIn("another call's", self.outcome(parent)["error"])

    @also_on_fake
    def test_a_redrive_in_any_order_ends_with_the_last_step_run(self):
        lasts = [one["value"]["id"] for one in self.enqueue(*[["last", "a"]] * 3)]
        members = self.ask("POST", "/receive", max=3, wait_ms=20_000)["messages"]
        for member in members:
            self.ask("POST", "/reject", receipt=member["receipt"])
        worker, ids = self.worker(), [member["id"] for member in members]
        self.until_queue("messages.dead", 6)
        for redrives in ([{"ids": [lasts[0]]}, {"ids": [ids[0]]}], [{"ids": [ids[1]]}, {"ids": [lasts[1]]}], [{"all": True}]):
            for chosen in redrives:
                self.ask("POST", "/redrive", **chosen)
                self.until_queue("depth", 0)
            self.assertEqual(self.texts(worker, 2), ["a", "last"])
        self.until_queue("totals.acked", 6)

    @also_on_fake
    def test_a_retry_may_skip_and_reorder_its_groups(self):
        x, y, z = ["x", "a"], ["y", "b"], ["z", "c"]
        parent, worker = self.add_job("parent", 0, attempts=[[x, z, ["v"]], [z, y, ["w"]]]), self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=2)
        self.assertCountEqual(self.texts(worker, 8), "abcvwxyz")
        self.assertHas(self.ask("GET")["totals"], published=9)
        until(lambda: worker.log().count("would double it") == 2)

    @also_on_fake
    def test_a_clock_time_in_the_last_step_doubles_no_group(self):
        self.ask("PATCH", max_attempts=2)
        parent, _ = self.add_job("parent", 0, attempts=[[["09:00", "a"]], [["09:01", "a"]]]), self.worker()
        self.assertIn("last step", self.outcome(parent).get("error") or "")
        self.assertHas(self.ask("GET")["totals"], published=3)

    @also_on_fake
    def test_two_equal_groups_of_a_job_need_names(self):
        parent, _ = self.add_job("parent", attempts=[[["last", "a"]] * 2]), self.worker()
        self.assertHas(outcome := self.outcome(parent), how="dead", attempts=1)
        self.assertIn("give each a name", outcome["error"])

    @also_on_fake
    def test_without_a_group_a_retry_loses_no_call_that_is_like_a_finished_one(self):
        parent, worker = self.add_job("parent", 0, attempts=[[[None, *"ab"]], [[None, *"ab"]], [[None, *"ac"]]]), self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=3)
        self.assertHas(self.ask("GET")["totals"], published=7)
        until(lambda: worker.log().count("may have enqueued these items before") == 2)

    def test_without_a_group_a_retry_completes_an_unfinished_call(self):
        self.ask("PATCH", max_attempts=2, retry_delay_ms=1)
        self.proxy(messages=[None, (403, {}, b"")])
        parent, _ = self.add_job("parent", 9, attempts=[[[None, *"a" * 1_001]]] * 2), self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=2)
        self.assertHas(self.ask("GET")["totals"], published=1_002)

    def test_a_lost_response_is_not_taken_for_an_earlier_attempt(self):
        self.proxy(messages=["lose"])
        parent, _ = self.add_job("parent", attempts=[[[None, "a"]]]), self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=1)
        self.assertHas(self.ask("GET")["totals"], published=2)

    @also_on_fake
    def test_cancelling_a_job_cancels_its_group_that_lacks_members(self):
        self.ask("PATCH", groups=True)
        parent = self.add_job("parent")
        [running] = self.ask("POST", "/receive", max=1, wait_ms=20_000)["messages"]
        last = self.add(**{"plimsoll-group": json.dumps({"name": "g", "size": 2, "parent": parent})})
        self.ask("POST", "/nack", receipt=running["receipt"], delay_ms=600_000)
        self.ask("DELETE", f"/messages/{parent}")
        self.assertHas(self.outcome(last), how="cancelled")

    def test_a_call_ends_many_groups_and_an_error_names_its_item(self):
        self.ask("PATCH", max_payload_bytes=32_768)
        _, second, third = self.enqueue(["shared", "a"], ["shared", "b"], ["last", "a", "b", "c" * 33_000])
        self.assertHas(second["value"], duplicate=False)
        self.assertRegex(third["message"], r"item 2 of group \d+: the payload")

    def test_a_tree_may_have_more_last_steps_than_its_queue_holds(self):
        self.ask("PATCH", max_messages=4, max_attempts=1)
        self.add_job("parent", attempts=[[["last", ["x", "a"], ["y", "b"]]]])
        self.assertCountEqual(self.texts(self.worker(), 5), [*"axby", "last"])

    def test_a_job_fails_if_its_group_has_ended_without_all_members(self):
        self.ask("PATCH", max_attempts=1)
        proxy = self.proxy(messages=[None, *[FULL] * 9_999])
        parent, _ = self.add_job("parent", attempts=[[["last", "a"]]]), self.worker()
        self.until_queue("totals.published", 2)
        self.ask("DELETE", f"/messages/{int(parent) + 1}")
        proxy.faults.clear()
        self.assertIn("before all its members were stored", self.outcome(parent)["error"])

    def test_what_comes_back_from_a_dead_letter_queue_knows_its_group(self):
        self.broker.send("PUT /api/v1/queue/letters", {})
        self.ask("PATCH", dead_letter_queue="letters")
        self.add_job("parent", attempts=[[["last", "a", "reject"], "reject"]])
        self.worker()
        for _ in range(2):
            until(lambda: self.broker.send("GET /api/v1/queue/letters").json()["messages"]["ready"] >= 3)
            self.until_queue("messages.dead", 0)
            self.assertHas(self.ask("GET")["totals"], acked=1)
            self.broker.ask("POST", "queue/letters/redrive", all=True)

    def test_a_group_that_is_larger_than_its_queue_needs_one_process_and_one_attempt(self):
        self.ask("PATCH", max_queue_depth=5, max_attempts=1)
        self.ignore_receipts()
        parent, worker = self.add_job("parent", attempts=[[["last", *"abc", ["inner", *"def"]]]]), self.command()
        self.assertEqual(self.texts(worker, 8), [*"abcdef", "inner", "last"])
        self.assertHas(self.outcome(parent), how="acked", attempts=1)
        self.assertHas(self.ask("GET")["totals"], published=9)
        self.assertNotIn("would double it", worker.log())

    def test_no_limit_of_its_queue_starts_a_job_again(self):
        self.ask("PATCH", max_queue_depth=1, max_delayed=1, max_messages=2, max_bytes=500, max_attempts=1)
        parent, _ = self.add_job("parent", attempts=[[CHANGING]]), self.worker()
        self.assertHas(self.outcome(parent), how="acked", attempts=1)
        self.until_queue("totals.acked", 9)
        self.assertHas(self.ask("GET")["totals"], published=9, delivered=9)

    def test_a_job_that_a_rate_puts_off_uses_no_attempt(self):
        self.ask("PATCH", max_attempts=1)
        self.proxy(messages=[None, (429, {}, b'{"code": "rate_limited", "message": "later", "retry_after_ms": 600000}')])
        parent, _ = self.add_job("parent", attempts=[[["last", "a"]]]), self.worker()
        self.until_queue("messages.delayed", 2)
        self.assertHas(self.ask("GET", f"/messages/{parent}/result"), how=None, attempts=0)

    @also_on_fake
    def test_the_order_of_keys_makes_no_other_group(self):
        _, again = self.enqueue(["last", {"a": 1, "b": 2}], ["last", {"b": 2, "a": 1}], group="g")
        self.assertHas(again["value"], duplicate=True)

    def test_a_job_of_another_queue_waits_for_room_and_then_stores_its_whole_group(self):
        self.ask("PATCH", max_queue_depth=1)
        self.add()
        self.broker.ask("PUT", path := f"queue/{quote(self.queue + ' 2', safe='')}", max_attempts=1, result_retention_ms=600_000)
        line = {"payload": json.dumps({"attempts": [[CHANGING]]}), "headers": {"job": "parent"}}
        self.broker.send(f"POST /api/v1/{path}/messages", line, NDJSON)
        self.broker.send(f"POST /api/v1/{path}/messages", {"payload": '{"text": "a"}', "headers": {"job": "step"}}, NDJSON)
        self.environment["TURN_MS"] = "1"
        worker = self.command(suffix=" 2")
        until(lambda: worker.log().count("next try") > 3)
        self.assertNotIn("gives way", worker.log())
        self.assertHas(self.ask("GET")["totals"], published=1)
        self.ask("DELETE", "/messages/1")
        self.assertHas(self.broker.ask("GET", f"{path}/messages/1/result?wait_ms=25000"), how="acked")
        self.assertHas(self.ask("GET")["totals"], published=9)

    @unittest.skipUnless(CLIENT == "threads", "only Python's threads lose a job's context")
    def test_all_threads_of_a_child_process_are_inside_its_job(self):
        self.ask("PATCH", max_attempts=2, retry_delay_ms=1)
        self.command()
        self.assertHas(self.outcome(self.add_job("parent", 0, attempts=[[["last", "a"]]] * 2, in_thread=True)), how="acked", attempts=2)
        self.assertHas(self.ask("GET")["totals"], published=3)

    @unittest.skipIf(LANGUAGE == "node", "only Python forks")
    def test_a_pool_is_outside_the_job_that_forked_it(self):
        self.ask("PATCH", max_attempts=1)
        self.worker()
        for published in (3, 6):
            self.assertHas(self.outcome(self.add_job("parent", attempts=[[["last", "a"]]], in_pool=True)), how="acked")
            self.assertHas(self.ask("GET")["totals"], published=published)

    @also_on_fake
    def test_a_retry_does_not_double_a_group_that_another_caller_began(self):
        self.enqueue(["last", "a"], group="g")
        parent = self.add_job("parent", 9, attempts=[[["last", "a"]]] * 2, group="g", pause_ms=1_000)
        self.command(where="--concurrency=1")
        self.assertHas(self.outcome(parent), how="acked", attempts=2)
        self.assertHas(self.ask("GET")["totals"], published=3)

    def test_a_plain_message_that_comes_back_from_a_dead_letter_queue_repeats_no_group(self):
        self.check_redrive_of_plain_messages(self.broker)

    def test_the_queue_of_a_plain_message_is_asked_through_the_workers_client(self):
        source = self.closing(Broker())
        source.token = source.create_token(rights=["admin"])["token"]
        # It hides the dead-letter queue.
        token = source.create_token(rights=["consume", "declare"], prefix="plain")["token"]
        self.environment["SOURCE"] = json.dumps({"url": source.url, "token": token})
        self.check_redrive_of_plain_messages(source)

    def check_redrive_of_plain_messages(self, source):
        plain, letters = (f"{name}-{os.urandom(4).hex()}" for name in ("plain", "letters"))
        source.send(f"PUT /api/v1/queue/{letters}", {})
        source.ask("PUT", f"queue/{plain}", dead_letter_queue=letters)
        for name in ("g", ""):
            source.send(f"POST /api/v1/queue/{plain}/messages", {"payload": name}, NDJSON)
        self.worker()
        handler = self.program(self.module, json.dumps(plain))
        self.until_queue("totals.acked", 4)
        until(lambda: source.send(f"GET /api/v1/queue/{letters}").json()["messages"]["ready"] == 2)
        until(lambda: source.send(f"GET /api/v1/queue/{plain}").json()["messages"]["dead"] == 0)
        source.ask("POST", f"queue/{letters}/redrive", all=True)
        self.assertEqual([handler.event()["duplicate"] for _ in range(4)], [False, False, True, True])

    @also_on_fake
    def test_an_ordered_queue_cannot_have_groups(self):
        self.broker.ask("PUT", "queue/ordered", ordering_key=["fairness_key"])
        self.assertEqual(self.broker.send("PATCH /api/v1/queue/ordered", {"groups": True}).status, 400)
        self.queue = self.environment["QUEUE"] = "ordered"
        self.assertIn("needs the setting groups", self.enqueue(["last", "a"])[0]["message"])
        self.assertHas(self.ask("GET")["totals"], published=0)

    def test_a_group_that_a_redrive_would_double_is_refused(self):
        plain, letters = (f"{name}-{os.urandom(4).hex()}" for name in ("plain", "letters"))
        self.broker.send(f"PUT /api/v1/queue/{letters}", {})
        self.broker.ask("PUT", f"queue/{plain}", dead_letter_queue=letters, ordering_key=[{"header": "user"}], max_attempts=1)
        self.broker.send(f"POST /api/v1/queue/{plain}/messages", {"payload": "g", "headers": {"user": "a"}}, NDJSON)
        handler = self.program(self.module, json.dumps(plain))
        until(lambda: self.broker.send(f"GET /api/v1/queue/{letters}").json()["messages"]["ready"] == 1)
        self.assertHas(self.ask("GET")["totals"], published=0)
        self.assertIn("use a named job", handler.log())
        self.assertNotIn("the setting groups", handler.log())

    @also_on_fake
    def test_the_name_of_a_finished_group_is_free_for_another_job(self):
        self.worker()
        for published in (3, 6):
            parent = self.add_job("parent", attempts=[[["last", "a"], "reject"]], group="g")
            self.assertHas(self.outcome(parent), how="dead")
            self.assertHas(self.ask("GET")["totals"], published=published)
            self.assertHas(self.outcome(int(parent) + 1), how="acked")

    def test_a_job_of_a_queue_that_is_made_anew_is_another_job(self):
        path = f"queue/{quote(self.queue + ' 2', safe='')}"
        line = {"payload": json.dumps({"attempts": [[["last", "a"]]]}), "headers": {"job": "parent"}}
        for published in (2, 4):
            self.broker.ask("PUT", path, result_retention_ms=600_000)
            id = self.broker.send(f"POST /api/v1/{path}/messages", line, NDJSON).json()["results"][0]["id"]
            worker = self.worker()
            self.assertHas(self.broker.ask("GET", f"{path}/messages/{id}/result?wait_ms=25000"), how="acked")
            self.assertHas(self.ask("GET")["totals"], published=published)
            worker.close()
            self.broker.ask("DELETE", path)

    def test_a_repeat_sends_only_what_is_missing(self):
        relay, tree = self.relay(), ["last", *"a" * 1_001]
        self.enqueue(tree, tree, group="g")
        self.assertEqual(b"".join(relay.requests).count(b"plimsoll-member"), 1_001)


class Running(Application):
    def setUp(self):
        super().setUp()
        self.ask("PATCH", lease_ms=9_000)

    def begin(self, worker, text):
        id, event = self.add_job("step", text=text), worker.event()
        until(lambda: self.ask("GET", f"/messages/{id}/result").get("progress") == {"done": "ü"})
        return id, event["pid"]

    @also_on_fake
    def test_a_handler_reports_its_progress_and_is_told_of_its_cancellation(self):
        worker = self.worker()
        id, _ = self.begin(worker, "long")
        status, plain, running = self.calls(("message_status", id, {}), ("cancel", id, {}), ("cancel", id, {"running": True}))
        self.assertHas(status["value"], state="in_flight", how=None, progress={"done": "ü"}, cancelling=False)
        self.assertEqual([plain, running, worker.event()], [{"value": False}, {"value": True}, {"cancelled": True}])
        self.assertHas(self.outcome(id), how="cancelled")
        self.assertEqual(worker.log().count("is dropped"), 1)
        self.assertNotIn("failed", worker.log())
        id, _ = self.begin(worker, "finish")
        self.ask("DELETE", f"/messages/{id}?running=true")
        self.assertHas(self.outcome(id), how="acked")

    def test_a_cancellation_kills_the_child(self):
        worker = self.command()
        id, pid = self.begin(worker, "finish")
        self.ask("DELETE", f"/messages/{id}?running=true")
        self.assertHas(self.outcome(id), how="cancelled")
        self.assertRaises(ProcessLookupError, os.kill, pid, 0)
        self.assertHas(self.outcome(self.add_job("step", text="a")), how="acked")

    def test_progress_that_is_too_large_for_a_proxy_costs_no_lease(self):
        proxy = self.proxy(extend=[(413, {}, b"Request Entity Too Large")])
        id, worker = self.add_job("step", text="long"), self.worker()
        until(lambda: proxy.seen.count("extend") > 1 and "progress is not shown" in worker.log())
        self.assertHas(self.ask("GET", f"/messages/{id}/result"), state="in_flight", attempts=1, progress=None)
        self.assertNotIn("no longer extended", worker.log())
