"""Rate limits on deliveries."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any, Literal

from ._values import Duration, request_fields

KeyPart = Literal["fairness_key"] | Mapping[Literal["header", "attribute"], str]


@dataclass(frozen=True)
class Limit:
    """At most `count` deliveries in any window of `per_ms`."""

    count: int
    per_ms: "int | Any"
    """As it was given. The type lets a program that gives numbers calculate with it."""

    if TYPE_CHECKING:

        def __init__(self, count: int, per_ms: Duration) -> None: ...


@dataclass(frozen=True)
class Throttle:
    """Limits on deliveries. All workers that use one name share them. Each value of `key` is counted by itself."""

    name: str
    limits: Sequence[Limit]
    key: Sequence[KeyPart] = ()
    when_key_missing: Literal["shared_bucket", "unthrottled"] = "shared_bucket"


def write_throttles(throttles: Sequence[Throttle]) -> list[dict[str, Any]]:
    if not all(isinstance(throttle, Throttle) for throttle in throttles):
        raise TypeError("throttles must be a list of Throttle")
    return [{**fields, "limits": [request_fields(limit) for limit in fields["limits"]]} for fields in map(asdict, throttles)]
