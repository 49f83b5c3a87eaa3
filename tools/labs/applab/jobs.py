"""What all applications' jobs do, and how they note it. The environment has QUEUES and NOTES, which Application sets."""

import os
import time

PAYLOAD = "x" * 80_000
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


def queues() -> list[str]:
    return os.environ["QUEUES"].split(",")


def queue_for(number: int, hops: int = 0) -> str:
    """Each queue gets jobs of every kind."""
    names = queues()
    return names[(number // len(STEPS) + hops) % len(names)]


def note(step: str, number: int) -> None:
    with open(os.environ["NOTES"], "a") as notes:
        notes.write(f"{step} {number} {time.time()}\n")
