"""The pacer, and publishes that pace themselves."""

import json

from case import ROOT, Case
from testkit import until


class Pacing(Case):
    def test_responses_are_read_as_by_the_rust_client(self):
        cases = json.loads((ROOT / "clients/rust/src/pacer/cases.json").read_text())
        found = self.start("schedule", *([step[:3] for step in steps] for steps in cases.values())).event()["waits"]
        self.assertEqual(dict(zip(cases, found, strict=True)), {name: [step[3:] for step in steps] for name, steps in cases.items()})

    def test_calls_are_spaced_held_by_a_budget_and_freed_by_a_response(self):
        pacer = self.start("pace")
        self.assertGreaterEqual(pacer.event()["ms"], 200)
        held = pacer.event()
        self.assertHas(held, by="budget", is_hold=True, remaining=0)
        self.assertGreater(held["ms"], 600_000)
        self.assertEqual(pacer.event(), {"freed": True})

    def publish_at(self, count, **tier):
        """Returns how many requests were refused."""
        self.broker.ask("PATCH", "rates", tiers={self._testMethodName: tier}, default_tier=self._testMethodName)
        self.addCleanup(self.broker.ask, "PATCH", "rates", default_tier=None)
        relay = self.relay()
        publisher = self.start("call", ["publish", "a", {}], ["publish_all", ["a"] * count, {}])
        # Hundreds of requests in turn are slow on a busy machine.
        until(lambda: publisher.process.poll() is not None, 120)
        self.assertHas(self.ask("GET"), depth=count + 1)
        return sum(b'"code":"rate_limited"' in response for response in relay.responses)

    def test_publishes_wait_for_the_rate_instead_of_being_refused(self):
        # After a pause of the machine, the full bucket looks like a higher rate, once.
        self.assertLessEqual(self.publish_at(100, per_second=50), 1)

    def test_a_small_burst_does_not_pass_for_a_low_rate(self):
        # The headers say 1 a second, which would take five minutes.
        self.assertLess(self.publish_at(300, per_second=200, burst=1), 30)
