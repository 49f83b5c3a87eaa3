"""Run `python app.py web` once, and `plimsoll-worker app` (processes) or `python app.py worker` (threads) as often as you like."""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import urlopen

from plimsoll_client import Client, Hold, Limit, PlimsollError, Reject, Throttle

client = Client()
# The API allows each customer 5 calls a second, however many workers there are.
crm = client.job_queue("crm", throttles=[Throttle("crm", [Limit(5, per_ms=1_000)], key=["fairness_key"])])


@crm.job(timeout_ms=20_000)
def count_contacts(customer: str) -> dict[str, int]:
    try:
        with urlopen(f"{os.environ['CRM_URL']}/contacts?customer={quote(customer)}", timeout=10) as response:
            return {"contacts": len(json.load(response))}
    except HTTPError as error:
        if error.code == 429:  # pauses only this customer, and uses no attempt
            raise Hold(float(error.headers.get("Retry-After", 1)) * 1_000) from error
        if error.code == 404:  # a retry would not help
            raise Reject("no such customer") from error
        raise  # retried with back-off


class Web(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        customer = self.path[1:]
        try:
            job = count_contacts.options(fairness_key=customer).enqueue(customer)
            status, body = 200, json.dumps(job.result(timeout_ms=25_000))
        except PlimsollError as error:
            status, body = 504 if error.code == "RESULT_TIMEOUT" else 502, json.dumps({"error": error.code})
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body.encode())


if sys.argv[1:] == ["worker"]:
    client.worker(crm, concurrency=16).run()
elif sys.argv[1:] == ["web"]:
    server = ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", 8000))), Web)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
