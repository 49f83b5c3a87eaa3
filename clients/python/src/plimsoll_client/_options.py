"""The options of calls, and how a message is written for the broker."""

import base64
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Literal, NamedTuple, TypedDict

from ._throttle import KeyPart, Throttle, write_throttles
from ._values import Duration, delay_until, encode_request, request_fields, to_json

Payload = str | bytes
Position = str | int | datetime
"""A place in a topic: "earliest", "latest", an id, or a time with a time zone."""

UNIQUE_PART = {"header": "plimsoll-unique"}


class Webhook(TypedDict, total=False):
    sender: Literal["github", "stripe", "slack", "standard"]
    secret: str
    previous_secret: str | None
    headers: Sequence[str]
    per_second: int
    tolerance_ms: int
    remember_ms: int | None


class QueueSettings(TypedDict, total=False):
    max_attempts: int
    lease_ms: Duration
    max_queue_depth: int
    max_delayed: int
    max_in_flight: int
    max_messages: int
    max_bytes: int
    overflow: Literal["reject", "drop_oldest"]
    retry_delay_ms: Duration
    retry_delay_max_ms: Duration
    message_ttl_ms: Duration
    dead_letter_expired: bool
    delivery: Literal["committed", "fast"]
    data_dir: int
    max_dead: int
    dead_letter_queue: str | None
    on_enqueue: str | None
    result_retention_ms: Duration
    tenant_fairness: bool
    adaptive_prefetch: bool
    fairness_weights: dict[str, int]
    ordering_key: Sequence[KeyPart]
    when_ordering_key_missing: Literal["reject", "unordered"]
    unique_key: Sequence[KeyPart]
    when_duplicate: Literal["keep", "replace", "debounce"]
    max_in_flight_per_key: int
    concurrency_key: Sequence[KeyPart]
    delay_header: str | None
    max_ready: int | None
    max_ready_bytes: int
    dead_letter_dropped: bool
    max_payload_bytes: int
    webhook: Webhook | None
    groups: bool


class QueueConfig(QueueSettings, total=False):
    """With the setting whose name `job_queue` uses for its workers' throttles."""

    throttles: Sequence[Throttle | Mapping[str, object]] | None
    """A mapping has the fields of the HTTP API, among them `only`."""
    when_behind: Literal["hold", "skip"] | None
    """Only for a subscription."""


class TopicSettings(TypedDict, total=False):
    retention_ms: Duration | None
    """7 days by default, and 0 for no limit."""
    retention_bytes: int | None
    when_disk_low: Literal["keep", "shrink"] | None
    data_dir: int
    on_enqueue: str | None
    max_payload_bytes: int
    webhook: Webhook | None


class SubscriptionSettings(QueueSettings, total=False):
    """The broker refuses those of a queue that are about publishes or results."""

    start: Position
    """Its first message, by default the oldest. It counts only when the subscription is created."""
    when_behind: Literal["hold", "skip"]


class PublishOptions(TypedDict, total=False):
    key: str | None
    """The idempotency key; a random one by default. All tries carry it, so the message is stored once."""
    headers: Mapping[str, str] | None
    content_type: str | None
    correlation_id: str | None
    priority: int | None
    ttl_ms: Duration | None
    delay_ms: Duration | None
    at: datetime | None
    """When the message becomes ready, in place of `delay_ms`."""
    fairness_key: str | None


class WorkerOptions(TypedDict, total=False):
    concurrency: int
    """How many messages of each queue are handled at once; 1 by default."""
    lease_ms: Duration | None
    """The queue's lease by default."""
    extend_for_ms: Duration
    """The lease is extended for at most this long, so that a stuck handler loses its message; an hour by default."""
    strict_leases: bool
    """Whether a handler loses its lease when that runs out while the broker is unreachable. Always in an ordered queue."""
    unknown_job_wait_ms: Duration
    """For so long after its publish, a job whose name the worker lacks waits without using attempts; a day by default."""
    timeout_ms: Duration | None
    """A handler that takes longer has failed."""
    grace_ms: Duration | None
    """So long after a stop, the messages in progress go back without losing an attempt. By default the worker waits for them."""
    consumer: str | None
    """The worker's name in the dashboard; HOST:PID by default."""
    throttles: Sequence[Throttle]
    """They apply to the whole queue while the worker runs. A handler raises `Hold` if its API refuses it anyway."""
    partial_groups: bool
    """Whether the last step of a group also runs if members have failed or are missing."""


class Line(NamedTuple):
    """A message as a line of JSON, which carries any text and any content type. HTTP headers do not."""

    data: bytes
    key: str
    is_delayed: bool
    has_own_key: bool = False
    """The program has chosen the key."""
    is_unique: bool = False
    """A job that needs UNIQUE_PART in its queue's unique key."""
    on_repeat: Callable[[], None] | None = None
    """Called if another call has stored the message."""


def refuse_unknown(options: Mapping[str, object], known: Iterable[str]) -> None:
    for name in options.keys() - known:
        raise TypeError(f"unknown option {name!r}")


def write_settings(settings: Mapping[str, object]) -> dict[str, object]:
    fields = request_fields(settings)
    if isinstance(throttles := fields.get("throttles"), (list, tuple)):
        fields["throttles"] = [write_throttles([one])[0] if isinstance(one, Throttle) else one for one in throttles]
    return fields


def write_line(payload: Payload, options: PublishOptions) -> Line:
    refuse_unknown(options, PublishOptions.__optional_keys__)
    fields = dict(options)
    if (at := options.get("at")) is not None:
        if options.get("delay_ms") is not None:
            raise ValueError("give either at or delay_ms")
        fields.update(at=None, delay_ms=delay_until(at, time.time()) or None)
    fields.pop("headers", None)
    fields = request_fields(fields)
    if (headers := options.get("headers")) is not None:
        fields["headers"] = dict(headers or {})
    key = fields["idempotency_key"] = fields.pop("key") if "key" in fields else os.urandom(16).hex()
    # JSON would make control characters six times as long.
    if isinstance(payload, str) and payload.isprintable():
        fields["payload"] = payload
    elif isinstance(payload, (str, bytes, bytearray, memoryview)):
        fields["payload_base64"] = base64.b64encode(payload.encode() if isinstance(payload, str) else payload).decode()
    else:
        raise TypeError("the payload must be str or bytes; use publish_json for other values")
    return Line(encode_request(fields), str(key), bool(fields.get("delay_ms")), options.get("key") is not None)


def write_json_line(value: object, options: PublishOptions) -> Line:
    return write_line(to_json(value), {"content_type": "application/json", **options})


def write_lines(messages: Iterable[Payload | tuple[Payload, PublishOptions]], shared: PublishOptions) -> list[Line]:
    if isinstance(messages, (str, bytes)):
        raise TypeError("publish_all needs a list of payloads")
    refuse_shared_key(shared)
    return [write_line(one[0], {**shared, **one[1]}) if isinstance(one, tuple) else write_line(one, shared) for one in messages]


def refuse_shared_key(shared: PublishOptions) -> None:
    if shared.get("key") is not None:
        raise ValueError("one key cannot stand for many messages")
