"""What all applications' jobs do, and how they note it. The environment has QUEUES and NOTES, which Application sets."""

import json
import os
import time

from testkit import noise_text

PAYLOAD_LENGTH = 80_000
PARTS = 3
# The steps that a job of each kind notes. "read" is noted by whoever gets the result.
STEPS = {
    "chain": ["first", "second"],
    "retry": ["retried"],
    "fan": [f"part{part}" for part in range(PARTS)],
    "result": ["returned", "read"],
}
# Only the cases that name these kinds have them. A slow job runs until its case ends it, and only the new version knows a refund.
OTHER_STEPS = {"slow": ["begun", "ended"], "refund": ["refunded"]}


def random_payload() -> str:
    return noise_text(PAYLOAD_LENGTH)


def alike_payload() -> str:
    """Rows of JSON that compress to about a third. If they gained much more, they would take too long to fill a disk."""

    def row() -> str:
        return json.dumps({"order": noise_text(20), "status": "awaiting shipment", "currency": "EUR"})

    return "\n".join(row() for _ in range(PAYLOAD_LENGTH // (len(row()) + 1)))


def queues() -> list[str]:
    return os.environ["QUEUES"].split(",")


def queue_for(number: int, hops: int = 0) -> str:
    """Each queue gets jobs of every kind."""
    names = queues()
    return names[(number // len(STEPS) + hops) % len(names)]


def note(step: str, number: int) -> None:
    with open(os.environ["NOTES"], "a") as notes:
        notes.write(f"{step} {number} {time.time()}\n")
