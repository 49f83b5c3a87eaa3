"""The application for Celery, with the settings of docs/guides/from-rabbitmq.md, or with OWN_DEFAULTS only a URL."""
# Celery has no type annotations.
# mypy: disable-error-code="import-untyped, untyped-decorator, no-untyped-call"

import os
import socket
import sys
import time
from threading import Thread
from typing import Any

from celery import Celery, Task, group
from jobs import PARTS, note, queue_for, queues, random_payload

app = Celery("app_celery", broker=os.environ["AMQP_URL"], backend="rpc://")
if "OWN_DEFAULTS" not in os.environ:
    app.conf.broker_transport_options = {"confirm_publish": True, "socket_settings": {socket.TCP_USER_TIMEOUT: 0}}
    app.conf.task_acks_late = True
    app.conf.worker_prefetch_multiplier = 1


@app.task
def step(number: int, name: str, payload: str = "") -> None:
    note(name, number)


@app.task(bind=True)
def retry(task: Task, number: int, payload: str) -> None:
    if not task.request.retries:
        raise task.retry(countdown=0.2)
    note("retried", number)


@app.task
def fan(number: int, payload: str) -> None:
    group(step.si(number, f"part{part}").set(queue=queue_for(number, part)) for part in range(PARTS)).delay()


@app.task
def result(number: int, payload: str) -> int:
    note("returned", number)
    return number


@app.task
def endless(number: int, payload: str) -> None:
    while True:
        endless.apply_async((number, payload), queue=queue_for(number))


def read_results(replies: object) -> None:
    """AsyncResult.get works only in the thread that has sent the task, and that one waits for room."""

    def read(reply: dict[str, Any], _message: object) -> None:
        if isinstance(reply["result"], int):
            note("read", reply["result"])

    while True:
        try:
            with app.connection() as connection, connection.Consumer([replies], callbacks=[read], no_ack=True, accept=["json"]):
                while True:
                    connection.drain_events()
        except Exception as error:
            print(f"results are not read: {error!r}", file=sys.stderr)
            time.sleep(0.2)


def prepare_web() -> None:
    with app.connection() as connection:
        for name in queues():
            app.amqp.queues[name](connection).declare()
    Thread(target=read_results, args=[app.backend.binding], daemon=True).start()


def send(kind: str, number: int) -> None:
    if kind == "chain":
        first = step.si(number, "first").set(queue=queue_for(number))
        # The first message carries the second, with its payload.
        (first | step.si(number, "second", random_payload()).set(queue=queue_for(number, 1))).delay()
    else:
        app.tasks[f"app_celery.{kind}"].apply_async((number, random_payload()), queue=queue_for(number))
