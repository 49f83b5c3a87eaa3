"""A broker that is away for longer than a lease. These tests mostly wait."""

import time
import unittest

from case import IS_FULL, Case
from testkit import until

LEASE_SECONDS = 6


class Outages(Case):
    def check(self, go_away, come_back):
        def running(do, **options):
            self.add(do)
            worker = self.start("work", client={"timeout_ms": 1_000}, **options)
            worker.event()
            return worker

        self.ask("PATCH", max_attempts=1, lease_ms=LEASE_SECONDS * 1_000)
        ends_during, ends_after, strict = running("hold"), running("hold"), running("hang", strict_leases=True)
        go_away()
        try:
            ends_during.release()
            # A restart adds 5 s to a lease.
            time.sleep(LEASE_SECONDS + 5.5)
            self.assertEqual(strict.event(), {"lease_lost": True})
        finally:
            come_back()
        self.until_queue("totals.acked", 1)
        until(lambda: self.ask("GET", "/dead")["dead"])
        ends_after.release()
        self.until_queue("totals.acked", 2)
        self.assertEqual([dead["id"] for dead in self.ask("GET", "/dead")["dead"]], ["3"])
        self.assertNotIn("no longer extended", ends_after.log())

    def test_jobs_outlast_a_broker_that_is_down_unless_their_leases_are_strict(self):
        self.check(self.broker.program.close, self.broker.start)

    @unittest.skipUnless(IS_FULL, "only with PLIMSOLL_FULL=1")
    def test_jobs_outlast_a_broker_that_is_frozen(self):
        self.check(self.broker.program.pause, self.broker.program.resume)

    def test_after_a_partition_a_job_learns_that_another_worker_has_its_message(self):
        proxy = self.proxy(extend=[(502, {}, b"")] * 10_000)
        self.add("hang")
        worker = self.start("work", lease_ms=3_000)
        worker.event()
        self.assertHas(self.ask("POST", "/receive", wait_ms=20_000, lease_ms=600_000)["messages"][0], attempts=2)
        tries = proxy.seen.count("extend")
        until(lambda: proxy.seen.count("extend") > tries + 2)
        self.assertNotIn("no longer extended", worker.log())
        proxy.faults.clear()
        self.assertEqual(worker.event(), {"lease_lost": True})
