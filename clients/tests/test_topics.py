"""Topics: subscriptions, replays and tails. `self.queue` is the subscription."""

import signal
from datetime import datetime, timezone
from urllib.parse import quote

from case import Case, also_on_fake, needs_own_process
from testkit import NDJSON, until

FULL = 429, {}, b'{"code": "QUEUE_FULL", "message": "full", "details": {"setting": "retention"}, "retry_after_ms": 3600000}'
AWAY = 500, {}, b'{"code": "INTERNAL", "message": "no luck"}'


class TopicCase(Case):
    def setUp(self):
        super().setUp()
        self.plain, self.topic, self.queue = self.queue, f"{self.queue} t", f"{self.queue} s"

    def ask_topic(self, method, path="", **fields):
        return self.broker.ask(method, f"queue/{quote(self.topic, safe='')}{path}", **fields)

    def add(self, do="nothing", payload=""):
        self.ask_topic("PUT", topic={})
        line = {"payload": payload, "headers": {"do": do}}
        return self.broker.send(f"POST /api/v1/queue/{quote(self.topic, safe='')}/messages", line, NDJSON).json()["results"][0]["id"]

    def on_topic(self, *steps, **settings):
        return self.calls(*steps, topic={"name": self.topic, **settings})

    def subscriber(self, do, *payloads, client=None, **settings):
        return self.start(do, *payloads, client=client, topic={"name": self.topic}, subscription=settings)

    def ids(self, program, count):
        return [program.event()["id"] for _ in range(count)]


class Subscriptions(TopicCase):
    @also_on_fake
    def test_the_first_publish_creates_the_topic_and_a_worker_gets_jobs_and_messages(self):
        steps = ["publish_json", {"a": 1}, {}], ["enqueue", "any", {}, {}], ["publish_all", ["b"], {}], ["publish", "", {"delay_ms": 5}]
        first, job, many, delayed = self.on_topic(*steps, retention_ms="$five minutes")
        self.assertHas(delayed, status=400)
        self.assertHas(self.ask_topic("GET")["settings"]["topic"], retention_ms=300_000, when_disk_low="keep")
        worker = self.subscriber("subscribe", max_attempts=7, when_behind="skip")
        self.assertEqual(self.ids(worker, 3), [first["value"]["id"], job["value"]["id"], many["value"][0]["id"]])
        # Its handler returns a result, which a subscription does not keep.
        self.assertEqual([self.add("answer", "1")], self.ids(worker, 1))
        self.until_queue("totals.acked", 4)
        subscription = {"topic": self.topic, "start": "earliest", "when_behind": "skip"}
        self.assertHas(self.ask("GET")["settings"], subscription=subscription, max_attempts=7, result_retention_ms=0)
        self.assertEqual(worker.log(), "")

    @also_on_fake
    def test_declare_and_update_touch_only_the_settings_that_they_name(self):
        steps = [
            ["declare", {"retention_bytes": 1 << 30}],
            ["declare", {"retention_ms": 1}],
            ["update", {"when_disk_low": "shrink", "retention_ms": None}],
            ["declare", {"retention_bytes": 1 << 30}],
            ["status", {}],
        ]
        outcomes = self.on_topic(*steps, retention_ms=3_600_000)
        self.assertEqual([outcome.get("code") for outcome in outcomes], [None, "QUEUE_EXISTS", None, None, None])
        self.assertEqual(sorted(outcomes[-1]["value"]["topic"].values(), key=str), [0, "1"])
        expected = {"retention_ms": 604_800_000, "retention_bytes": 1 << 30, "when_disk_low": "shrink"}
        self.assertEqual(self.ask_topic("GET")["settings"]["topic"], expected)

    @also_on_fake
    def test_the_start_counts_once_and_another_difference_is_logged(self):
        self.add()
        self.assertHas(self.subscriber("call", ["declare", {}], start="$tomorrow").event(), value=None, code=None)
        later = self.add()
        worker = self.subscriber("subscribe", start="$epoch", when_behind="skip")
        self.assertEqual(self.ids(worker, 1), [later])
        until(lambda: "has when_behind" in worker.log())
        self.assertNotIn("has start", worker.log())

    @also_on_fake
    def test_a_worker_serves_no_other_queue_of_its_name(self):
        self.add()
        self.ask("PUT", subscription={"topic": self.topic})
        self.topic += " 2"
        self.ask_topic("PUT", topic={})
        for name in (self.queue, self.plain):
            self.queue = name
            refused = self.subscriber("subscribe").event()
            self.assertHas(refused, code="QUEUE_EXISTS")
            self.assertIn("is not a subscription of", refused["message"])

    def test_a_worker_creates_the_topic_and_runs_again_after_a_deletion(self):
        worker = self.subscriber("subscribe")
        until(lambda: self.broker.send(f"GET /api/v1/queue/{quote(self.queue, safe='')}").status == 200)
        first = self.add()
        self.assertEqual(self.ids(worker, 1), [first])
        self.until_queue("totals.acked", 1)
        self.ask("DELETE")
        self.assertHas(worker.event(), code="QUEUE_NOT_FOUND")
        worker.release()
        self.assertEqual(self.ids(worker, 1), [first])

    def test_a_handler_shows_its_receipt_to_its_full_topic(self):
        first, proxy = self.add("publish"), self.proxy()
        proxy.without_receipt = FULL
        self.assertEqual(self.ids(self.subscriber("subscribe"), 2), [first, str(int(first) + 1)])
        self.assertEqual([bool(receipt) for receipt in proxy.receipts], [False, True])


class Replays(TopicCase):
    def setUp(self):
        super().setUp()
        self.all = [self.add() for _ in range(3)]
        self.ask("PUT", subscription={"topic": self.topic})
        self.receipts = [message["receipt"] for message in self.ask("POST", "/receive", max=3, lease_ms=600_000)["messages"]]

    def finish_jobs(self):
        self.ask("POST", "/ack", receipts=self.receipts)

    def replay(self, since="earliest", client=None, **options):
        return self.subscriber("call", ["replay", since, options], client=client)

    def assertState(self, paused, ready):
        shown = self.ask("GET")
        self.assertEqual((shown["paused"], shown["messages"]["ready"]), (paused, ready))

    @also_on_fake
    def test_it_pauses_until_the_running_jobs_have_ended(self):
        replay = self.replay(self.all[1])
        self.until_queue("paused", True)
        self.finish_jobs()
        self.assertHas(replay.event(), value=2)
        self.assertEqual([message["id"] for message in self.ask("POST", "/receive", max=3)["messages"]], self.all[1:])

    @also_on_fake
    def test_an_earlier_pause_stays(self):
        self.finish_jobs()
        self.ask("POST", "/pause")
        self.assertHas(self.replay("$epoch").event(), value=3)
        self.assertState(paused=True, ready=3)

    @also_on_fake
    def test_it_resumes_after_its_timeout(self):
        self.assertHas(self.replay(timeout_ms=1).event(), code="SUBSCRIPTION_ACTIVE")
        self.assertState(paused=False, ready=0)

    @needs_own_process
    def test_it_resumes_after_an_interrupt(self):
        proxy, replay = self.proxy(), self.replay()
        until(lambda: proxy.posted.count("replay") > 1)
        replay.process.send_signal(signal.SIGINT)
        replay.exit_code()
        self.assertState(paused=False, ready=0)

    def test_lost_answers_do_no_harm(self):
        self.finish_jobs()
        self.proxy(pause=["lose"], replay=["lose", None, "lose"], resume=["lose"])
        self.assertHas(self.replay().event(), value=3)
        self.assertState(paused=False, ready=3)

    def test_it_does_not_pause_again_after_somebody_has_resumed(self):
        replay = self.replay()
        self.until_queue("paused", True)
        self.ask("POST", "/resume")
        self.assertIn("somebody has resumed", replay.event()["message"])
        self.assertState(paused=False, ready=0)

    def test_a_failed_resume_is_reported(self):
        self.finish_jobs()
        self.proxy(resume=[AWAY] * 99)
        self.assertIn("may still be paused", self.replay(client={"timeout_ms": 300}).event()["message"])

    def test_a_bad_position_causes_no_pause(self):
        self.finish_jobs()
        self.ask_topic("POST", "/purge")
        proxy = self.proxy()
        caller = self.subscriber("call", *(["replay", since, {}] for since in (self.all[0], "soon", "$wrong date", 1.5)))
        self.assertHas(caller.event(), code="MESSAGES_DELETED", status=410, first_id=str(int(self.all[-1]) + 1))
        self.assertHas(caller.event(), status=400)
        self.assertEqual([list(caller.event()) for _ in range(2)], [["mistake"]] * 2)
        self.assertEqual(proxy.posted, ["replay"] * 2)


class Tails(TopicCase):
    def tail(self, start):
        return self.start("tail", start, topic={"name": self.topic})

    @also_on_fake
    def test_it_begins_at_a_time_or_an_id_and_follows(self):
        first, second = self.add(payload="ü"), self.add()
        by_time, by_id = self.tail("$epoch"), self.tail(second)
        self.assertHas(by_time.event(), id=first, text="ü")
        third = self.add()
        self.assertEqual([self.ids(by_time, 2), self.ids(by_id, 2)], [[second, third]] * 2)

    def test_it_has_no_gap_and_no_repeat_through_a_lost_answer_and_a_restart(self):
        following = int(self.add()) + 1
        proxy = self.proxy(**{f"log?from={following}&max=1000&wait_ms=5000": ["lose"]})
        tail = self.tail("latest")
        until(lambda: len(proxy.seen) == 2)
        self.assertEqual([self.add()], self.ids(tail, 1))
        self.broker.program.close()
        self.broker.start()
        self.assertEqual([self.add() for _ in range(3)], self.ids(tail, 3))

    def test_it_creates_a_missing_topic_and_ends_with_a_deleted_one(self):
        proxy = self.proxy()
        tail = self.tail(datetime.now(timezone.utc).isoformat())
        until(lambda: any(verb.endswith("wait_ms=5000") for verb in proxy.seen))
        self.assertEqual([self.add()], self.ids(tail, 1))
        self.ask_topic("DELETE")
        self.assertHas(tail.event(), code="QUEUE_NOT_FOUND")

    def test_deleted_messages_are_an_error_with_the_first_id(self):
        first = self.add()
        self.ask_topic("POST", "/purge")
        second = self.add()
        self.assertHas(self.tail(first).event(), code="MESSAGES_DELETED", first_id=second)

    def test_its_caller_can_end_it(self):
        first = self.add("end")
        tail = self.tail(first)
        self.assertEqual([tail.event()["id"], tail.event(seconds=4)], [first, {"ended": True}])
