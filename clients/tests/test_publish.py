"""Declaring and publishing."""

import json
import posixpath
import re
import socket
from pathlib import Path
from urllib.parse import unquote

from case import Case, also_on_fake
from testkit import until


class Publish(Case):
    def test_declare_sets_settings_and_reports_a_conflict(self):
        self.ask("DELETE")
        self.assertEqual(self.start("declare", retry_delay_max_ms=7).event(), {})
        self.assertHas(self.ask("GET")["settings"], retry_delay_max_ms=7)
        conflict = self.start("declare", max_attempts=2).event()
        self.assertHas(conflict, code="QUEUE_EXISTS", status=409, outcome_unknown=False)
        self.assertIn("max_attempts", conflict["details"]["differs"])
        self.assertTrue(conflict["request_id"])

    def test_the_types_have_each_setting_of_the_openapi_document(self):
        root = Path(__file__).parents[2]
        schemas = json.loads((root / "broker/http/openapi.json").read_text())["components"]["schemas"]
        settings = {name for kind in ("Queue", "Topic", "Subscription") for name in schemas[f"{kind}Settings"]["properties"]}
        # Only the broker sets the first. The clients take the fields of the other two beside a queue's.
        settings -= {"restoring", "topic", "subscription"}
        for file, types, field in [
            ("python/src/plimsoll_client/_options.py", r"class \w+(?:Settings|Config)\(.*?\n\n\n", r"\n    (\w+):"),
            ("node/src/*.ts", r"interface (?:QueueSettings|TopicSettings|SubscriptionOptions) .*?\n}", r"\n  (\w+)\?:"),
        ]:
            source = "".join(path.read_text() for path in (root / "clients").glob(file))
            names = re.findall(field, "".join(re.findall(types, source, re.DOTALL)))
            self.assertEqual({re.sub("([A-Z])", r"_\1", name).lower() for name in names}, settings, file)

    def test_throttles_are_a_setting(self):
        self.ask("DELETE")
        plain = {"name": "all-mail", "limits": [{"count": 5, "per_ms": 1_000}], "key": [{"header": "toWhom"}]}
        throttles = [plain | {"when_key_missing": "unthrottled"}, plain | {"name": "bulk", "only": {"header": "task", "is": ["news"]}}]
        self.assertEqual(self.start("declare", throttles=throttles, delay_header="eta").event(), {})
        for stored, given in zip(self.ask("GET")["settings"]["throttles"], throttles, strict=True):
            self.assertHas(stored, **given)

    def test_a_webhook_is_set_and_changed(self):
        hook = {"sender": "github", "secret": "s", "per_second": 7}
        steps = [["update", {"webhook": hook}], ["update", {"webhook": {"tolerance_ms": 2_000}}]]
        self.assertEqual(self.calls(*steps), [{"value": None}] * 2)
        self.assertHas(self.ask("GET")["settings"]["webhook"], secret="(hidden)", per_second=7, tolerance_ms=2_000)

    @also_on_fake
    def test_a_unique_key_keeps_the_first_message_or_replaces_it(self):
        for mode, second in (("keep", {"id": "1", "duplicate": True}), ("replace", {"id": "2", "duplicate": False})):
            self.queue += mode
            settings = {"unique_key": [{"header": "order"}], "when_duplicate": mode, "max_in_flight_per_key": 2}
            self.assertEqual(self.start("declare", **settings).event(), {})
            self.assertHas(self.ask("GET")["settings"], max_in_flight_per_key=2)
            publisher = self.start("publish", "a", "b", headers={"order": "4711"})
            self.assertEqual([publisher.event(), publisher.event()], [{"id": "1", "duplicate": False}, second])
            self.assertEqual(self.start("publish", "c", "d").exit_code(), 0)
            self.assertHas(self.ask("GET"), depth=3)

    def test_a_key_stores_once(self):
        publisher = self.start("publish", "a", "a", "b", key="ключ", delay_ms=600_000, ttl_ms=1_000)
        self.assertEqual(publisher.event(), {"id": "1", "duplicate": False})
        self.assertEqual(publisher.event(), {"id": "1", "duplicate": True})
        self.assertHas(publisher.event(), code="IDEMPOTENCY_KEY_REUSED", key="ключ")
        stored = self.ask("GET", "/messages/1")
        self.assertHas(stored, state="delayed")
        self.assertIn("expires_ms", stored)

    def test_publishes_share_a_connection_but_no_key(self):
        proxy = self.proxy()
        self.assertEqual(self.start("publish", "a", "a", "a").exit_code(), 0)
        self.assertHas(self.ask("GET"), depth=3)
        self.assertEqual(len(proxy.peers), 1)

    def test_a_lost_response_stores_once(self):
        self.proxy(messages=["lose", (502, {}, b"<html>")])
        self.assertEqual(self.publish(), {"id": "1", "duplicate": True})
        self.assertHas(self.ask("GET"), depth=1)

    def test_a_full_queue_holds_the_publisher_until_there_is_room(self):
        self.ask("PATCH", max_queue_depth=1)
        self.add()
        self.assertHas(self.publish(client={"timeout_ms": 0}), code="QUEUE_FULL", outcome_unknown=False)
        publisher = self.start("publish", "a")
        until(lambda: "next try" in publisher.log())
        self.ask("POST", "/purge")
        self.assertHas(publisher.event(), duplicate=False)

    def test_the_pause_is_the_one_in_the_refusal(self):
        refusal = json.dumps({"code": "ERR_LIMITED", "message": "disk", "retry_after_ms": 400_000}).encode()
        dated = {"Date": "Fri, 15 Jan 2027 08:00:00 GMT", "Retry-After": "Fri, 15 Jan 2027 08:06:40 GMT"}
        proxy = self.proxy(messages=[(429, {"Retry-After": 1}, refusal), (429, {"Retry-After": 400}, b"slow down"), (429, dated, b"")])
        for _ in range(3):
            publisher = self.start("publish", "a", client={"timeout_ms": 900_000})
            until(lambda publisher=publisher: " ms" in publisher.log())
            self.assertIn(int(re.search(r"in (\d+) ms", publisher.log())[1]), range(400_000, 500_001))
        self.assertEqual(len(proxy.seen), 3)

    def test_a_rate_is_waited_for_unless_its_hint_is_beyond_the_timeout(self):
        def refusal(ms):
            body = {"code": "rate_limited", "error": "ERR_LIMITED", "reason": "rate_limited", "message": "too fast"}
            headers = {"Retry-After": 3_600, "X-RateLimit-Remaining": 0, "RateLimit": '"free";r=0;t=3600'}
            return 429, headers, json.dumps(body | {"retry_after_ms": ms, "details": {"tier": "free"}}).encode()

        proxy = self.proxy(messages=[refusal(3_600_000), refusal(20)])
        failure = self.publish(client={"timeout_ms": 900_000})
        self.assertHas(failure, code="rate_limited", retry_after_ms=3_600_000, outcome_unknown=False, details={"tier": "free"})
        self.assertHas(failure, message="too fast; the wait of 3600000 ms is longer than what is left of the timeout")
        self.assertEqual(self.publish(), {"id": "1", "duplicate": False})
        self.assertEqual(len(proxy.seen), 3)

    def test_an_unknown_outcome_outlasts_a_later_refusal(self):
        self.proxy(messages=["lose", (403, {}, b"no\x1b[2J")])
        failure = self.publish()
        self.assertHas(failure, status=403, outcome_unknown=True)
        self.assertNotIn("\x1b", failure["message"])
        self.assertHas(self.publish(key=failure["key"]), duplicate=True)

    def test_only_a_request_that_was_sent_has_an_unknown_outcome(self):
        silent = self.closing(socket.socket())
        silent.bind(("127.0.0.1", 0))
        client = {"url": f"http://127.0.0.1:{silent.getsockname()[1]}", "timeout_ms": 0}
        self.assertHas(self.publish(client=client), code="CONNECTION_FAILED", outcome_unknown=False)
        silent.listen()
        self.assertHas(self.publish(client=client), code="CONNECTION_FAILED", outcome_unknown=True)

    def test_another_server_confirms_nothing(self):
        self.proxy(messages=[(200, {}, b"null"), (307, {"Location": "/mq/"}, b"")])
        self.assertHas(self.publish(), code="UNEXPECTED_RESPONSE", status=200)
        self.assertHas(self.publish(), code="UNEXPECTED_RESPONSE", status=307)

    def test_a_large_payload_is_refused_with_its_cause(self):
        for size in (300_000, 8_000_000):
            self.assertHas(self.publish("x" * size), status=413)

    def test_mistakes_are_named_without_secrets(self):
        for cause, options in [
            ("URL", {"client": {"url": self.broker.url.removeprefix("http://")}}),
            ("URL", {"client": {"url": self.broker.url.replace("//", "//me:secret@")}}),
            ("token", {"client": {"token": "secret\r\nA: b"}}),
            ("payload", {"payload": {"a": 1}}),
            ("prority", {"prority": 1}),
        ]:
            mistake = self.publish(**options)["mistake"]
            self.assertIn(cause, mistake)
            self.assertNotIn("secret", mistake)

    def pauses(self, tries, timeout_ms=900_000, keyed=True):
        """Each try is (time, status, retry_after_ms, jitter)."""
        return self.start("retry", tries=tries, timeout_ms=timeout_ms, keyed=keyed).event()["pauses"]

    def test_pauses_double_and_end_with_the_timeout(self):
        tries = [(0, 503, None, 0)] * 7 + [(0, 429, 40, 1), (8_990, 503, None, 0), (9_000, 503, None, 0)]
        self.assertEqual(self.pauses(tries, 9_000), [100, 200, 400, 800, 1_600, 3_200, 5_000, 50, 10, None])
        self.assertEqual(self.pauses([(0, 429, 9_001, 0, code) for code in ("ERR_LIMITED", "rate_limited")], 9_000), [9_000, None])

    def test_retries_end_before_the_broker_forgets_the_key(self):
        tries = [(0, 429, 1, 0), (300_000, 504, 1, 0), (539_000, 504, 1, 0), (540_000, 429, 1, 0)]
        self.assertEqual(self.pauses(tries), [1, 1, 1, None])
        self.assertEqual(self.pauses(tries, keyed=False), [1, 1, 1, 1])

    def test_a_refusal_for_space_is_tried_until_the_timeout_however_long_its_hint(self):
        refusal = json.dumps({"code": "ERR_LIMITED", "message": "disk", "retry_after_ms": 3_600_000}).encode()
        self.proxy(messages=[(429, {}, refusal)])
        publisher = self.start("publish", "a", client={"timeout_ms": 600_000})
        until(lambda: "next try" in publisher.log() or publisher.process.poll())
        self.assertIn(int(re.search(r"next try in (\d+) ms", publisher.log())[1]), range(500_000, 600_001))

    @also_on_fake
    def test_declare_leaves_alone_what_it_does_not_name(self):
        self.queue += " new"
        declare = ["declare", {"retry_delay_ms": 7}]
        changes = [["update", {"max_attempts": 9, "lease_ms": 500}], ["update", {"lease_ms": None}]]
        self.assertEqual(self.calls(declare, *changes, declare, ["declare", {}]), [{"value": None}] * 5)
        self.assertHas(self.ask("GET")["settings"], retry_delay_ms=7, max_attempts=9, lease_ms=30_000)
        self.assertEqual(list(self.start("declare", retry_delay_ms=8).event()["details"]["differs"]), ["retry_delay_ms"])

    @also_on_fake
    def test_values_that_would_change_are_refused(self):
        options = [{"delay_ms": "$nan"}, {"ttl_ms": "$infinity"}, {"priority": "$nan"}, {"at": "$wrong date"}]
        values = [{"a": [one]} for one in ("$nan", "$infinity", "$set", "$map", "$binary")]
        steps = [["publish", "a", one] for one in options] + [["publish_json", one, {}] for one in values]
        steps += [["publish", "$surrogate", {}], ["declare", {"lease_ms": "$nan"}], ["update", {"lease_ms": "$infinity"}]]
        for step, outcome in zip(steps, self.calls(*steps), strict=True):
            self.assertIn("mistake", outcome, step)
        self.assertIn("mistake", self.start("work", lease_ms="$nan").event())
        self.assertHas(self.ask("GET")["totals"], published=0)

    def test_ordinary_values_are_taken(self):
        delays = [{"delay_ms": 300_000.0}, {"delay_ms": "$five minutes"}, {"at": "$tomorrow"}, {"at": "$epoch"}]
        self.calls(*(["publish_json", {"on": "$epoch"}, one] for one in delays), ["update", {"lease_ms": "$five minutes"}])
        stored = [self.ask("GET", f"/messages/{id}") for id in "1234"]
        minutes = [(one.get("until_ms", one["published_ms"]) - one["published_ms"]) / 60_000 for one in stored]
        for found, expected in zip(minutes, (5, 5, 1_440, 0), strict=True):
            self.assertAlmostEqual(found, expected, delta=0.6)
        self.assertRegex(stored[0]["payload"], '^{"on":"1970-01-01T00:00:00')
        self.assertHas(stored[0], content_type="application/json")
        self.assertHas(self.ask("GET")["settings"], lease_ms=300_000)

    @also_on_fake
    def test_a_bulk_publish_keeps_its_order_and_names_what_failed(self):
        payloads = [str(number) for number in range(1_500)]
        whole, partly = self.calls(["publish_all", payloads, {}], ["publish_all", ["a", ["b", {"priority": 77}], "x" * 300_000, "d"], {}])
        self.assertEqual([one["id"] for one in whole["value"]], [str(number + 1) for number in range(1_500)])
        self.assertEqual([one.get("id") or one["status"] for one in partly["results"]], ["1501", 400, 413, "1502"])

    @also_on_fake
    def test_a_key_is_stored_once_also_among_concurrent_callers(self):
        outcomes = self.together(*[["publish", "a", {"key": "k"}]] * 20, ["publish", "b", {"priority": 77}])
        self.assertEqual(sorted(one["value"]["duplicate"] for one in outcomes[:20]), [False] + [True] * 19)
        self.assertHas(outcomes[20], status=400)
        self.assertHas(self.publish("b", key="k"), code="IDEMPOTENCY_KEY_REUSED")

    def test_concurrent_publishes_share_requests_and_a_connection(self):
        proxy = self.proxy(messages=[0.2] * 200)
        outcomes = self.together(*[["publish", "a", {}]] * 200)
        self.assertEqual(len({one["value"]["id"] for one in outcomes}), 200)
        self.assertLess(len(proxy.seen), 150)
        self.assertLess(len(proxy.peers), 5)

    def test_the_wait_behind_other_publishes_does_not_count_against_the_timeout(self):
        # Each message fills a request. Together they take longer than the timeout.
        self.proxy(messages=[1.0] * 11)
        publisher = self.start("call", ["publish_all", ["\n" * 200_000] * 11, {}], client={"timeout_ms": 10_000})
        until(lambda: publisher.process.poll() is not None, 120)
        outcome = publisher.event()
        self.assertEqual(len(outcome.get("value", ())), 11, outcome.get("message"))

    def test_publishes_behind_a_failing_one_share_its_timeout(self):
        self.ask("PATCH", max_queue_depth=1)
        self.add()
        proxy = self.proxy()
        [outcome] = self.calls(["publish_all", ["a"] * 5_000, {}], client={"timeout_ms": 0})
        self.assertEqual(len({one["key"] for one in outcome["results"]}), 5_000)
        self.assertLessEqual(len(proxy.seen), 1)

    def test_delayed_messages_at_their_limit_hold_up_no_others(self):
        self.ask("PATCH", max_delayed=1)
        self.publish(delay_ms=600_000)
        self.start("together", ["publish", "late", {"delay_ms": 600_000}], ["publish", "now", {}], client={"timeout_ms": 600_000})
        self.until_queue("messages.ready", 1)

    def test_close_ends_the_idle_connections(self):
        relay = self.relay()
        caller = self.start("call", ["publish", "a", {}], ["close", {}], ["wait", {}], ["publish", "b", {}])
        self.assertEqual([caller.event()["value"], caller.event()], [{"id": "1", "duplicate": False}, {"value": None}])
        until(lambda: relay.closed, 20)
        caller.release()
        self.assertHas(caller.event()["value"], id="2")

    def test_a_proxy_that_decodes_paths_leads_to_no_other_queue(self):
        self.broker.ask("PUT", "queue/other")
        self.queue = "a/../other"
        self.proxy().rewrite = lambda path: posixpath.normpath(unquote(path))
        self.assertHas(self.publish(), status=400, outcome_unknown=False)
        self.assertHas(self.broker.ask("GET", "queue/other"), depth=0)
