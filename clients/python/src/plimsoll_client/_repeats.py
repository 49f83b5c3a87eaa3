"""Names what a job publishes alike in each of its attempts, so that the broker knows a repeat."""

import hashlib
import itertools
import json
from collections import Counter
from collections.abc import Sequence

from ._message import handled
from ._options import Line
from ._values import encode_request, to_json

TRACE_HEADERS = ("traceparent", "tracestate", "baggage")


def name_of_call(*kind: str) -> str | None:
    """Counts the calls of this kind in the running attempt. None outside of a job."""
    if not (message := handled.get(None)):
        return None
    # Each of these steps is atomic, for a job with threads.
    nth = next(vars(message.lease_lost).setdefault("_calls", {}).setdefault(kind, itertools.count(1)))
    # A queue that is made anew gives out the same ids again. The time of publishing is no help: it can differ between deliveries.
    content = hashlib.sha256(message.payload).hexdigest()
    return f"job-{message.id}-{_digest([message.queue, content, *kind, nth])}"


def with_keys(lines: Sequence[Line], call: str) -> list[Line]:
    """The idempotency keys follow from the content, so an attempt that has other items loses none."""
    seen: Counter[str] = Counter()
    keyed = []
    for line in lines:
        fields = json.loads(line.data)
        headers = {name: value for name, value in fields["headers"].items() if name not in TRACE_HEADERS}
        digest = _digest({**fields, "headers": headers, "idempotency_key": call})
        seen[digest] += 1
        key = f"{digest}-{seen[digest]}"
        keyed.append(line._replace(data=encode_request({**fields, "idempotency_key": key}), key=key))
    return keyed


def _digest(value: object) -> str:
    return hashlib.sha256(to_json(value).encode()).hexdigest()[:32]
