"""Does one job with the installed Python client, and prints events as lines of JSON. driver.mts is its twin."""

import json
import os
import sys
from typing import Any

from plimsoll_client import Client, Hold, Limit, Message, PlimsollError, Reject, Throttle
from plimsoll_client._retry import Retry


def emit(**event: object) -> None:
    os.write(1, json.dumps(event).encode() + b"\n")


def handle(message: Message) -> None:
    emit(**{**vars(message), "payload": message.payload.hex(), "lease_lost": message.lease_lost.is_set()})
    match message.headers.get("do"):
        case "parse":
            emit(text=message.text(), json=message.json())
        case "fail":
            raise RuntimeError("no luck \ud800" + "x" * 300_000)
        case "reject":
            raise Reject("not a job")
        case "limit key":
            raise Hold(3_600_000.5)
        case "limit queue":
            raise Hold(1e12, "queue")
        case "hold":
            os.read(0, 1)
        case "hang":
            emit(lease_lost=message.lease_lost.wait())
            os.read(0, 1)


def pauses(job: dict[str, Any]) -> list[float | None]:
    retry = Retry(job["timeout_ms"], keyed=job["keyed"])
    found = []
    for now_ms, status, retry_after_ms, jitter in job["tries"]:
        error = PlimsollError("", "", status)
        error.outcome_unknown, error.retry_after_ms = status == 504, retry_after_ms
        found.append(retry.pause_ms(error, now_ms, now_ms, jitter))
    return found


def main(job: dict[str, Any]) -> None:
    with Client(**job["client"]) as client:
        queue = client.queue(job["queue"])
        match job["do"]:
            case "declare":
                queue.declare(**job["options"])
                emit()
            case "publish":
                for payload in job["payloads"]:
                    content = bytes(payload) if isinstance(payload, list) else payload
                    emit(**vars(queue.publish(content, **job["options"])))
            case "work":
                declared = job["options"].pop("throttles", [])
                throttles = [Throttle(**one | {"limits": [Limit(**of) for of in one["limits"]]}) for one in declared]
                queue.worker(handle, throttles=throttles, **job["options"]).run()
            case "retry":
                emit(pauses=pauses(job["options"]))


try:
    with open(sys.argv[1]) as file:
        main(json.load(file))
except PlimsollError as failure:
    emit(**vars(failure))
    sys.exit(1)
except (TypeError, ValueError) as mistake:
    emit(mistake=str(mistake))
    sys.exit(2)
