"""Celery workers under 9 per 100 ms call a mock API that allows 100 a second. It depends on timing, so CI does not run it.

After .ci/checks/check-amqp.sh, in this directory:

    PLIMSOLL=PROGRAM PYTHONPATH=../../tools/testkit/python ../../target/tools/amqp/bin/python -m unittest show_throttle
"""

import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import test_frameworks
from case import LONG, Cluster
from testkit import until

CALLS = 2_000


class OneBroker(test_frameworks.Workers):
    def test_no_call_is_refused(self):
        taken, refused = [], []

        class Api(BaseHTTPRequestHandler):
            def do_GET(self):
                now = time.monotonic()
                is_over = len(taken) >= 100 and taken[-100] > now - 1
                (refused if is_over else taken).append(now)
                self.send_response_only(429 if is_over else 200)
                self.end_headers()

        api = self.enterContext(HTTPServer(("127.0.0.1", 0), Api))
        threading.Thread(target=api.serve_forever, daemon=True).start()
        self.addCleanup(api.shutdown)
        app = self.app()
        for _ in range(CALLS):
            app.send_task("celery_tasks.call", (f"http://127.0.0.1:{api.server_port}/",), ignore_result=True)
        self.broker.ask("PATCH", "queue/celery", throttles=[{"name": "api", "limits": [{"count": 9, "per_ms": 100}]}])
        for nth in range(3):
            self.worker(f"--hostname={nth}@host")
        until(lambda: len(taken) + len(refused) >= CALLS, LONG)
        print(f"{self.id()}: {len(refused)} of {CALLS} refused, {len(taken) / (taken[-1] - taken[0]):.1f} a second")
        self.assertEqual(refused, [])


class ThreeNodes(OneBroker, Cluster):
    pass
