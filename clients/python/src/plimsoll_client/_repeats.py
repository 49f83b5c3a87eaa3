"""Names what a job publishes alike in each of its attempts, so that the broker knows a repeat."""

import hashlib
import itertools
import json
from collections.abc import Sequence

from ._message import Message
from ._options import Line
from ._values import encode_request, to_json

TRACE_HEADERS = ("traceparent", "tracestate", "baggage")


class Names:
    """Names the things that one call publishes. A name follows from the content, so an attempt may skip or reorder its calls."""

    def __init__(self, parent: Message, queue: str) -> None:
        # A queue that is made anew gives out the same ids again. The time of publishing is no help: it can differ between deliveries.
        self._source = parent.first_id or f"{parent.id}:{parent.queue}", hashlib.sha256(parent.payload).hexdigest(), queue
        # Each step of counting is atomic, for a job with threads.
        self._counts = vars(parent.lease_lost).setdefault("_calls", {})
        self._given: dict[tuple[int, str], str] = {}

    def of(self, content: object, at: int = 0) -> str:
        """Equal things are numbered within the attempt. A hook that sends the call again gets the same names."""
        digest = _digest([*self._source, content])
        if (at, digest) not in self._given:
            self._given[at, digest] = f"{digest}-{next(self._counts.setdefault(digest, itertools.count(1)))}"
        return self._given[at, digest]

    def with_keys(self, lines: Sequence[Line]) -> list[Line]:
        keyed = []
        for at, line in enumerate(lines):
            fields = json.loads(line.data)
            headers = {name: value for name, value in fields["headers"].items() if name not in TRACE_HEADERS}
            key = self.of({**fields, "headers": headers, "idempotency_key": None}, at)
            keyed.append(line._replace(data=encode_request({**fields, "idempotency_key": key}), key=key))
        return keyed


def _digest(value: object) -> str:
    return hashlib.sha256(to_json(value).encode()).hexdigest()[:32]
