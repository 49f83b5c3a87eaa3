"""A sender that never retries. Each second it sends a job to each queue: in turns as a publish without a key, and as GitHub's webhook."""

import hmac
import itertools
import json
import ssl
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from http.client import HTTPException, HTTPSConnection
from threading import Event
from typing import NamedTuple
from urllib.parse import urlsplit

SECRET = "the secret of the test's webhooks"
WEBHOOK = {"sender": "github", "secret": SECRET, "headers": ["job"]}
STEP = "sent"


class Request(NamedTuple):
    number: int
    queue: str
    kind: str
    began: float
    seconds: float
    # 0 if no response came.
    status: int
    node: str | None
    body: str

    @property
    def is_confirmed(self) -> bool:
        return 200 <= self.status < 300

    def __str__(self) -> str:
        response = f"{self.status} from node {self.node} after {self.seconds:.2f} s"
        return f"{self.kind} {self.number} to {self.queue} got {response}: {self.body[:300]!r}"


class Sender:
    def __init__(self, login: dict[str, str], queues: Sequence[str]) -> None:
        self._login, self._queues, self._enough = login, queues, Event()
        self._trust = ssl.create_default_context(cafile=login["PLIMSOLL_CA_FILE"])
        self._began, self._pool = time.time(), ThreadPoolExecutor(len(queues))
        self._senders: list[Future[list[Request]]] = [self._pool.submit(self._feed, nth) for nth in range(len(queues))]

    def _feed(self, nth: int) -> list[Request]:
        # The proxies choose a node by the client's address.
        source, proxy = (f"127.0.0.{nth + 2}", 0), urlsplit(self._login["PLIMSOLL_URL"]).netloc
        connection, requests = HTTPSConnection(proxy, timeout=30, source_address=source, context=self._trust), []
        for turn in itertools.count():
            number = turn * len(self._queues) + nth
            if self._enough.wait(self._began + number / len(self._queues) - time.time()):
                break
            requests.append(self._send(connection, number, self._queues[nth], "webhook" if (turn + nth) % 2 else "publish"))
            # A proxy may treat a connection's first request in another way than later ones.
            if (turn + nth) % 5 == 0:
                connection.close()
        connection.close()
        return requests

    def _send(self, connection: HTTPSConnection, number: int, queue: str, kind: str) -> Request:
        body = json.dumps({"number": number, "name": STEP}).encode()
        if kind == "webhook":
            path, signature = f"webhook/{queue}", hmac.new(SECRET.encode(), body, "sha256").hexdigest()
            headers = {"X-Hub-Signature-256": f"sha256={signature}", "X-GitHub-Delivery": str(number), "Job": "step"}
        else:
            path = f"queue/{queue}/messages"
            headers = {"Authorization": f"Bearer {self._login['PLIMSOLL_TOKEN']}", "Plimsoll-Headers": '{"job":"step"}'}
        began = time.time()
        try:
            connection.request("POST", f"/api/v1/{path}", body, headers | {"Content-Type": "application/json"})
            response = connection.getresponse()
            status, node, text = response.status, response.getheader("Plimsoll-Node"), response.read().decode(errors="replace")
        except (OSError, HTTPException) as error:
            connection.close()
            status, node, text = 0, None, repr(error)
        return Request(number, queue, kind, began, time.time() - began, status, node, text)

    def stop(self) -> list[Request]:
        self._enough.set()
        self._pool.shutdown()
        return sorted(request for sender in self._senders for request in sender.result())
