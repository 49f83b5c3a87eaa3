"""The entry point: a broker and its queues."""

from __future__ import annotations

import base64
import os
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypedDict
from urllib.parse import quote

from ._errors import PlimsollError
from ._message import Message
from ._retry import Retry
from ._throttle import KeyPart, Throttle
from ._transport import Request, Transport
from ._worker import Worker, WorkerOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack


class QueueSettings(TypedDict, total=False):
    max_attempts: int
    lease_ms: int
    max_queue_depth: int
    max_delayed: int
    max_in_flight: int
    max_messages: int
    max_bytes: int
    overflow: Literal["reject", "drop_oldest"]
    retry_delay_ms: int
    retry_delay_max_ms: int
    message_ttl_ms: int
    dead_letter_expired: bool
    delivery: Literal["committed", "fast"]
    data_dir: int
    max_dead: int
    dead_letter_queue: str
    on_enqueue: str
    result_retention_ms: int
    tenant_fairness: bool
    adaptive_prefetch: bool
    fairness_weights: dict[str, int]
    ordering_key: Sequence[KeyPart]
    when_ordering_key_missing: Literal["reject", "unordered"]


@dataclass(frozen=True)
class Published:
    """A message that is on the broker's disk."""

    id: str
    duplicate: bool
    """Whether an earlier publish or try with the same key had stored it."""


class Client:
    """One broker or cluster. Threads and forked processes may share a client.

    `url`, `token` and `ca_file` default to PLIMSOLL_URL, PLIMSOLL_TOKEN and PLIMSOLL_CA_FILE. A CA file replaces the
    system's roots. A failed request is repeated for `timeout_ms`; 0 means a single try.

    For a cluster, `url` holds up to 64 URLs with commas between them. The client uses one until it fails.
    """

    def __init__(
        self,
        url: str | None = None,
        *,
        token: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout_ms: float = 30_000,
    ) -> None:
        if not timeout_ms >= 0:
            raise ValueError("the timeout must be 0 or more milliseconds")
        self._timeout_ms = timeout_ms
        self._transport = Transport(
            (os.environ.get("PLIMSOLL_URL") or "http://127.0.0.1:7272") if url is None else url,
            os.environ.get("PLIMSOLL_TOKEN") if token is None else token,
            os.environ.get("PLIMSOLL_CA_FILE") if ca_file is None else ca_file,
        )

    def queue(self, name: str) -> Queue:
        """Returns the queue with this name, without a request."""
        return Queue(self._transport, name, self._timeout_ms)

    def close(self) -> None:
        """Closes the idle connections."""
        self._transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Queue:
    """One queue. `Client.queue` makes one."""

    def __init__(self, transport: Transport, name: str, timeout_ms: float) -> None:
        if name in ("", ".", ".."):
            raise ValueError('the name of a queue must not be empty, "." or ".."')
        self.name = name
        self._transport = transport
        self._path = f"/api/v1/queue/{quote(name, safe='')}"
        self._timeout_ms = timeout_ms

    def declare(self, **settings: Unpack[QueueSettings]) -> None:
        """Creates the queue if it is missing. Fails with QUEUE_EXISTS if it has other settings."""
        self._transport.send(Request(self._path, settings, "result", method="PUT"), Retry(self._timeout_ms))

    def publish(
        self,
        payload: str | bytes,
        *,
        key: str | None = None,
        headers: Mapping[str, str] | None = None,
        content_type: str | None = None,
        correlation_id: str | None = None,
        priority: int | None = None,
        ttl_ms: int | None = None,
        delay_ms: int | None = None,
        fairness_key: str | None = None,
    ) -> Published:
        """Returns when the message is on the broker's disk. After a refusal it waits as long as the broker says.

        All tries carry the same idempotency `key`, a random one by default, so the message is stored once.
        """
        if not isinstance(payload, (str, bytes, bytearray, memoryview)):
            raise TypeError("the payload must be str or bytes; use json.dumps for other values")
        key = uuid.uuid4().hex if key is None else key
        line = {
            "payload_base64": base64.b64encode(payload.encode() if isinstance(payload, str) else payload).decode(),
            "idempotency_key": key,
            "headers": dict(headers or {}),
            "content_type": content_type,
            "correlation_id": correlation_id,
            "priority": priority,
            "ttl_ms": ttl_ms,
            "delay_ms": delay_ms,
            "fairness_key": fairness_key,
        }
        # A line of JSON carries any text and any content type. HTTP headers do not.
        request = Request(f"{self._path}/messages", line, "results", content_type="application/x-ndjson")
        try:
            [result] = self._transport.send(request, Retry(self._timeout_ms, keyed=True))
        except PlimsollError as error:
            error.key = key
            raise
        return Published(result["id"], result["duplicate"])

    def worker(
        self,
        handler: Callable[[Message], object],
        *,
        concurrency: int = 1,
        lease_ms: int | None = None,
        extend_for_ms: float = 3_600_000,
        consumer: str | None = None,
        throttles: Sequence[Throttle] = (),
    ) -> Worker:
        """Returns a worker that calls `handler` in `concurrency` threads of its own. `Worker.run` starts it.

        A return acknowledges the message, `Reject` makes it dead, and any other exception gives it back. The lease is
        extended while the handler runs, for at most `extend_for_ms`, so that a stuck handler loses its message.

        `throttles` apply to the whole queue while the worker runs. A handler raises `Hold` if its API refuses it anyway.
        """
        options = WorkerOptions(concurrency, lease_ms, extend_for_ms, consumer, self._timeout_ms, tuple(throttles))
        return Worker(self._transport, self._path, handler, options)
