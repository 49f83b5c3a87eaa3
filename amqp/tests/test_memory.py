"""The account of memory, over HTTP and AMQP, under a configured limit. check-memory.sh has the cases in a real control group."""

import itertools
import json
import os
import subprocess
from contextlib import closing

from case import LONG, Case
from testkit import NDJSON, until

# By the manual: half of a third of 48 MiB, at 320 bytes each.
SHARE = 26_214
HOUR_MS = 3_600_000


class Memory(Case):
    limit = "48MiB"

    def flags(self):
        return [*super().flags(), f"--set=limits.memory.limit={self.limit}", "--set=broker.receive_max=128"]

    def publish(self, queue, thousands, **fields):
        lines = (json.dumps({"payload": "job", **fields}) + "\n").encode() * 1000
        for _ in range(thousands):
            self.assertEqual(self.broker.send(f"POST /api/v1/queue/{queue}/messages", lines, NDJSON).status, 200)

    def work(self, queue, verb, **fields):
        """Settles messages until none comes. Gives them, and why there are no more."""
        taken, path = [], f"POST /api/v1/queue/{queue}"
        with closing(self.broker.connect()) as link:
            while (got := link.send(f"{path}/receive", {"max": 128, "lease_ms": HOUR_MS}).json())["messages"]:
                link.send(f"{path}/{verb}", {"receipts": [message["receipt"] for message in got["messages"]], **fields}).expect_success()
                taken += got["messages"]
        return taken, got["reason"]

    def counts(self, queue):
        return self.broker.ask("GET", f"queue/{queue}")["messages"]

    def queues_short_of_memory(self):
        return [item.get("queue") for item in self.broker.ask("GET", "attention")["items"] if item["reason"] == "memory"]

    def explain(self, queue):
        return json.dumps(self.broker.ask("GET", f"queue/{queue}/explain"))


class Shares(Memory):
    def test_a_failing_queue_stops_at_its_share_and_its_retries_go_on(self):
        self.broker.ask("PUT", "queue/healthy")
        self.broker.ask("PUT", "queue/q", max_queue_depth=0)
        self.publish("q", 27)
        failed, reason = self.work("q", "nack", delay_ms=HOUR_MS)
        self.assertEqual(reason, "delayed_cap")
        self.assertIn(len(failed), range(SHARE - 500, SHARE + 1))
        self.assertIn("share of the memory", self.explain("q"))
        self.publish("healthy", 1)
        self.assertEqual(len(self.work("healthy", "ack")[0]), 1000)
        self.restart()
        # Neither without a scheduler nor with one does a higher priority hold up a retry, or take its place.
        self.publish("q", 1, priority=9)
        for throttles in [], [{"name": "api", "limits": [{"count": 1_000_000, "per_ms": 1000}]}]:
            self.broker.send("PUT /api/v1/queue/q", {"max_queue_depth": 0, "throttles": throttles}, "If-Match: *\r\n").expect_success()
            retry = failed.pop()["id"]
            self.broker.ask("POST", f"queue/q/messages/{retry}/run")
            got = self.broker.ask("POST", "queue/q/receive", max=128, wait_ms=20_000, lease_ms=HOUR_MS)["messages"]
            self.assertEqual([message["id"] for message in got], [retry])
        self.broker.ask("POST", "queue/q/purge")
        self.publish("q", 1)
        self.assertTrue(self.broker.ask("POST", "queue/q/receive", wait_ms=20_000)["messages"])

    def test_more_messages_expire_than_memory_holds_and_none_is_delivered_or_lost(self):
        self.broker.ask("PUT", "queue/q", max_queue_depth=0, message_ttl_ms=1, dead_letter_expired=True)
        self.publish("q", 28)
        self.assertEqual(self.work("q", "ack")[0], [])
        until(lambda: self.counts("q")["dead"] == 28_000, LONG)
        # Redriven messages need their entries, so they go in several rounds.
        done = self.broker.ask("POST", "queue/q/redrive", all=True)
        self.assertIn(done["redriven"], range(SHARE // 2, SHARE + 1))
        self.assertEqual(len(self.work("q", "ack")[0]), done["redriven"])
        self.assertEqual(self.broker.ask("POST", "queue/q/redrive", all=True)["redriven"], 28_000 - done["redriven"])

    def test_dead_messages_keep_more_errors_than_memory_does(self):
        # This limit has room for 1,536 texts.
        self.broker.ask("PUT", "queue/q")
        self.publish("q", 2)
        with closing(self.broker.connect()) as link:
            while messages := link.send("POST /api/v1/queue/q/receive", {"max": 128}).json()["messages"]:
                for message in messages:
                    link.send("POST /api/v1/queue/q/reject", {"receipt": message["receipt"], "error": message["id"]}).expect_success()
        # This takes a message out of each page.
        self.broker.ask("POST", "queue/q/redrive", ids=[str(number) for number in range(1, 2_000, 64)])
        dead = self.broker.ask("GET", "queue/q/dead?limit=1000")["dead"]
        self.assertEqual([one["id"] for one in dead if one["error"] != one["id"]], [])

    def test_queues_end_at_their_share_and_those_that_exist_work(self):
        with closing(self.broker.connect()) as link:
            responses = (link.send(f"PUT /api/v1/queue/q{number}") for number in range(800))
            refusal = next(response for response in responses if response.status != 201)
        self.assertEqual((refusal.status, json.loads(refusal.body)["reason"]), (429, "memory"))
        self.publish("q0", 1)
        self.assertEqual(len(self.work("q0", "ack")[0]), 1000)
        reminders = self.broker.send("POST /api/v1/queue/q1/messages", b'{"payload":"","delay_ms":3600000}\n' * 1000, NDJSON)
        self.assertEqual({result.get("reason") for result in json.loads(reminders.body)["results"]}, {None, "memory"})
        self.assertIn("share of the memory", self.explain("q1"))
        self.broker.ask("DELETE", "queue/q1")
        until(lambda: self.broker.send("PUT /api/v1/queue/another").status == 201)

    def test_large_settings_count_for_their_queue(self):
        script = "function on_enqueue(msg) return {} end --" + "x" * 16_000
        weights, numbers = {f"{key:0250}": 2 for key in range(64)}, itertools.count()
        with closing(self.broker.connect()) as link:
            statuses = [link.send(f"PUT /api/v1/queue/q{number}", {"on_enqueue": script}).status for number in range(160)]
            self.assertEqual((statuses[0], statuses[-1]), (201, 429))
            until(lambda: link.send(f"PUT /api/v1/queue/plain{next(numbers)}").status == 429)
            self.assertEqual(link.send("PATCH /api/v1/queue/q0", {"fairness_weights": weights}).status, 429)
            # These queues are empty, so a purge would not help them.
            self.assertIn("delete unused queues", self.explain("q1"))
            until(lambda: self.queues_short_of_memory() == [None])
            self.broker.ask("PATCH", "queue/q0", on_enqueue=None)

    def test_tokens_end_at_their_share(self):
        self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        with closing(self.broker.connect()) as link:
            responses = [link.send("POST /api/v1/tokens", {"rights": ["watch"]}) for _ in range(3_100)]
            self.assertEqual((responses[-1].status, json.loads(responses[-1].body).get("reason")), (429, "memory"))
            self.assertIn(b"no memory for another token", responses[-1].body)

    def test_a_fanout_whose_copies_exceed_the_limit_together_is_confirmed(self):
        channel, queues = self.channel(blocked_connection_timeout=60), [f"copy-{nth}" for nth in range(40)]
        for queue in queues:
            channel.queue_declare(queue, durable=True)
            channel.queue_bind(queue, "amq.fanout")
        channel.basic_publish("amq.fanout", "", bytes(1_000_000))
        self.assertEqual([self.counts(queue)["ready"] for queue in queues], [1] * 40)


class Start(Memory):
    limit = "1GiB"

    def test_a_directory_that_is_too_large_names_its_need(self):
        self.broker.ask("PUT", "queue/q", max_queue_depth=0)
        self.publish("q", 90)
        self.work("q", "nack", delay_ms=HOUR_MS)
        self.broker.program.process.terminate()
        self.broker.program.exit_code()
        flags = ["--data", self.broker.directory / "data", "--listen", "127.0.0.1:0", "--set=limits.memory.limit=32MiB"]
        ended = subprocess.run([os.environ["PLIMSOLL"], "serve", *flags], capture_output=True, text=True, timeout=LONG, check=False)
        self.assertRegex(ended.stderr, r"need about (2[89]|3\d) MiB of memory, and the limit is 32 MiB")
        self.broker.program.close()
        self.broker.start()
        self.assertEqual(self.counts("q")["delayed"], 90_000)
