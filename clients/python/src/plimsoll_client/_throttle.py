"""Throttles, and the session that keeps a worker's throttles declared."""

import threading
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from typing import Any, Literal

from ._errors import PlimsollError
from ._retry import Retry
from ._stop import Stop
from ._transport import Request, Transport

# A set lapses after 60 s without a request.
RENEWAL_MS = 15_000

KeyPart = Literal["fairness_key"] | Mapping[Literal["header", "attribute"], str]


@dataclass(frozen=True)
class Limit:
    """At most `count` deliveries in any window of `per_ms`."""

    count: int
    per_ms: int


@dataclass(frozen=True)
class Throttle:
    """Limits on deliveries. All workers that use one name share them. Each value of `key` is counted by itself."""

    name: str
    limits: Sequence[Limit]
    key: Sequence[KeyPart] = ()
    when_key_missing: Literal["shared_bucket", "unthrottled"] = "shared_bucket"


@contextmanager
def session(transport: Transport, path: str, throttles: Sequence[Throttle]) -> Iterator[dict[str, Any]]:
    """Yields the fields that each receive must carry, and renews them for the time in which all handlers are busy."""
    if not throttles:
        yield {}
        return
    fields = {"session": uuid.uuid4().hex, "throttles": [asdict(throttle) for throttle in throttles]}
    done = Stop()

    def declare(body: dict[str, Any], timeout_ms: float, stop: Stop | None) -> None:
        # Receives report a wrong set, and a session that is not ended lapses.
        with suppress(PlimsollError):
            transport.send(Request(f"{path}/throttles", body, "throttles"), Retry(timeout_ms), stop)

    def renew() -> None:
        while not done.wait(RENEWAL_MS / 1_000):
            declare(fields, RENEWAL_MS, done)

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield fields
    finally:
        done.set()
        declare({**fields, "throttles": []}, 0, None)
