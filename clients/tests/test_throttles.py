"""Workers with throttles and holds."""

from case import Case

HOUR_MS = 3_600_000


class Throttles(Case):
    def throttles(self, count, header="do"):
        key = {"key": [{"header": header}], "when_key_missing": "unthrottled"}
        return [{"name": self._testMethodName, "limits": [{"count": count, "per_ms": HOUR_MS}], **key}]

    def test_a_throttle_holds_one_key_and_ends_with_its_worker(self):
        first, _, other = self.add("a"), self.add("a"), self.add("b")
        worker = self.start("work", throttles=self.throttles(1), concurrency=2)
        self.assertEqual({worker.event()["id"], worker.event()["id"]}, {first, other})
        self.assertEqual(self.ask("GET")["throttles"], [{**self.throttles(1)[0], "sessions": 1}])
        self.assertHas(self.start("work", throttles=self.throttles(1, "x")).event(), code="THROTTLE_CONFLICT")
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)
        self.until_queue("throttles", [])
        # The counts outlive the session, or else a restart of the worker would exceed the limit.
        third = self.add("c")
        self.assertHas(self.start("work", throttles=self.throttles(1)).event(), id=third)

    def test_a_hold_closes_its_key_or_its_queue_and_costs_no_attempt(self):
        self.ask("PATCH", max_attempts=1)
        ids = [self.add(do) for do in ("limit key", "limit key", "limit queue", "nothing")]
        worker = self.start("work", throttles=self.throttles(100))
        self.assertEqual([worker.event()["id"], worker.event()["id"]], [ids[0], ids[2]])
        self.until_queue("messages.in_flight", 0)
        self.assertHas(self.ask("POST", "/receive"), reason="throttled")
        self.assertHas(self.ask("GET")["totals"], delivered=2, dead=0)

    def test_an_ordered_queue_with_weights_is_declared(self):
        self.ask("DELETE")
        settings = {"ordering_key": ["fairness_key"], "when_ordering_key_missing": "unordered", "fairness_weights": {"aB": 2}}
        self.start("declare", **settings).event()
        self.assertHas(self.ask("GET")["settings"], **settings)
