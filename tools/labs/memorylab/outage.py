"""Jobs that each fail once, as in an outage of their API, all finish under a memory limit. JOBS is their number."""

import json
import os
import re
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from limited import PATIENCE, Client, Limited
from testkit import NDJSON

JOBS, QUEUES = int(os.environ.get("JOBS", "10000000")), 10
# So long that the retries reach their share of the memory.
DELAY_MS = 20_000
# Parsing the JSON would take longer than the broker's work.
DELIVERY = re.compile(rb'"receipt":"([^"]+)".*?"attempts":(\d+)')


class Outage(unittest.TestCase):
    def run_queue(self, queue: str) -> int:
        """Says how often the queue's retries held its new jobs back."""
        with closing(Client(self.limited)) as client:
            path, count = f"POST /api/v1/queue/{queue}", JOBS // QUEUES // 1_000 * 1_000
            client.ask("PUT", f"queue/{queue}", max_queue_depth=0, retry_delay_ms=DELAY_MS)
            for _ in range(count // 1_000):
                client.send(f"{path}/messages", b'{"payload":"job"}\n' * 1_000, NDJSON).expect_success()
            settled, waits, last = {"ack": 0, "nack": 0}, 0, time.monotonic()
            while settled["ack"] < count:
                received = client.send(f"{path}/receive", {"max": 128, "wait_ms": 0, "lease_ms": 600_000}).expect_success().body
                deliveries = DELIVERY.findall(received)
                for verb in settled:
                    receipts = [receipt.decode() for receipt, attempt in deliveries if (attempt == b"1") == (verb == "nack")]
                    if receipts:
                        body = {"receipts": receipts} | ({"error": "the API is down"} if verb == "nack" else {})
                        settled[verb] += client.send(f"{path}/{verb}", body).json()["results"].count("done")
                        last = time.monotonic()
                if not deliveries:
                    waits += json.loads(received)["reason"] == "delayed_cap"
                    self.assertLess(time.monotonic(), last + PATIENCE, received)
                    time.sleep(0.1)
            self.assertEqual(settled, {"ack": count, "nack": count})
            self.assertEqual(sum(client.ask("GET", f"queue/{queue}")["messages"].values()), 0)
            return waits

    def test_all_finish(self) -> None:
        self.limited, begun = Limited(self, 512), time.monotonic()
        with ThreadPoolExecutor(QUEUES) as pool:
            waits = sum(pool.map(self.run_queue, (f"jobs-{number}" for number in range(QUEUES))))
        self.limited.check_alive()
        print(f"{JOBS} jobs failed once and finished in {time.monotonic() - begun:.0f} s; {waits} receives waited for memory")
