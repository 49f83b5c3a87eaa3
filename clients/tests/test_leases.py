"""Leases under blocked handlers, paused processes and silent connections. These tests mostly wait."""

from case import Case, needs_own_process
from testkit import until


class Leases(Case):
    def test_jobs_that_block_in_turn_each_run_once(self):
        # Together they take longer than the lease.
        for _ in range(24):
            self.add("block", seconds="0.5")
        worker = self.start("work", concurrency=24, lease_ms=10_000)
        self.assertEqual(len({worker.event()["id"] for _ in range(24)}), 24)
        self.until_queue("depth", 0)
        self.assertHas(self.ask("GET")["totals"], delivered=24, acked=24, expired=0)

    @needs_own_process
    def test_no_handler_begins_on_a_lease_that_ran_out_in_the_socket(self):
        worker = self.start("work", lease_ms=1_000)
        self.until_queue("waiting", 1)
        worker.pause()
        self.add()
        self.until_queue("totals.expired", 1)
        self.assertHas(self.ask("POST", "/receive", wait_ms=20_000, lease_ms=600_000)["messages"][0], id="1")
        following = self.add()
        worker.resume()
        self.assertHas(worker.event(), id=following)


class Silence(Case):
    def test_a_running_job_keeps_its_lease_when_a_proxy_forgets_its_connections(self):
        def lease_end_ms():
            return self.ask("GET", "/messages/2").get("until_ms") or 0

        relay = self.relay()
        self.add()
        self.add("hold")
        worker = self.start("work", lease_ms=36_000)
        # The ack has left an idle connection.
        worker.event(), worker.event()
        self.until_queue("totals.acked", 1)
        until(lambda: b'"done"' in b"".join(relay.responses))
        until(lease_end_ms)
        relay.forget()
        # The broker works the end out from two clocks, so two readings of the same lease can differ.
        beyond_ms = lease_end_ms() + 5_000
        until(lambda: lease_end_ms() > beyond_ms or self.ask("GET")["totals"]["expired"], 90)
        self.assertGreater(lease_end_ms(), beyond_ms, worker.log())
        worker.release()
        self.until_queue("totals.acked", 2)
        self.assertHas(self.ask("GET")["totals"], delivered=2, expired=0)

    def test_a_message_sent_into_a_silent_stream_comes_again_without_losing_an_attempt(self):
        relay = self.relay()
        worker = self.start("work", lease_ms=600_000)
        until(lambda: b'"stream"' in b"".join(relay.responses))
        relay.forget()
        self.add()
        self.assertHas(worker.event(), id="1", attempts=1)
