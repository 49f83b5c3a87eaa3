"""The application for Dramatiq, with confirms unless OWN_DEFAULTS is set. A callback gets results, as it has no backend for AMQP."""
# The linters' environment lacks Dramatiq.
# mypy: disable-error-code="import-not-found, untyped-decorator"

import os
from functools import partial
from typing import Any

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.middleware import CurrentMessage
from jobs import PARTS, alike_payload, note, queue_for, queues

broker = RabbitmqBroker(url=os.environ["AMQP_URL"], confirm_delivery="OWN_DEFAULTS" not in os.environ)
broker.add_middleware(CurrentMessage())
dramatiq.set_broker(broker)
for queue in queues():
    broker.declare_queue(queue)
actor = partial(dramatiq.actor, queue_name=queues()[0])


def message(name: str, number: int, *arguments: str, hops: int = 0, **options: object) -> Any:
    return broker.get_actor(name).message_with_options(args=(number, *arguments), **options).copy(queue_name=queue_for(number, hops))


@actor
def step(number: int, name: str, payload: str = "") -> None:
    note(name, number)


@actor
def chain(number: int, payload: str) -> str:
    note("first", number)
    return payload


@actor
def retry(number: int, payload: str) -> None:
    if not CurrentMessage.get_current_message().options.get("retries"):
        raise dramatiq.Retry(delay=200)
    note("retried", number)


@actor
def fan(number: int, payload: str) -> None:
    dramatiq.group(message("step", number, f"part{part}", hops=part) for part in range(PARTS)).run()


@actor
def result(number: int, payload: str) -> int:
    note("returned", number)
    return number


@actor
def read(_message: object, number: int) -> None:
    note("read", number)


def prepare_web() -> None:
    for name in queues():
        broker.declare_queue(name, ensure=True)


def send(kind: str, number: int) -> None:
    if kind == "chain":
        (message(kind, number, alike_payload()) | message("step", number, "second", hops=1)).run()
    elif kind == "result":
        broker.enqueue(message(kind, number, alike_payload(), on_success="read"))
    else:
        broker.enqueue(message(kind, number, alike_payload()))
