"""The application for Plimsoll's Python client. Its web side also serves app_node.mjs."""

import os
import sys
import time
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread

from jobs import PARTS, note, queue_for, queues, random_payload
from plimsoll_client import Client, Enqueued, JobQueue, Message, PlimsollError, RetryLater, current_message


def note_lost_attempts(message: Message, run: Callable[[], object]) -> object:
    job = message.headers["job"]
    if message.attempts > (2 if job == "retry" else 1):
        note(f"again-{job}", message.json()["number"])
    return run()


client = Client(around_job=[note_lost_attempts])
job_queues = {name: client.job_queue(name) for name in queues()}
awaited: SimpleQueue[tuple[int, Enqueued[int]]] = SimpleQueue()


def define_jobs(queue: JobQueue) -> None:
    @queue.job
    def step(number: int, name: str, payload: str = "") -> None:
        note(name, number)

    @queue.job
    def chain(number: int, payload: str) -> None:
        note("first", number)
        job_queues[queue_for(number, 1)].enqueue("step", {"number": number, "name": "second", "payload": payload})

    @queue.job
    def retry(number: int, payload: str) -> None:
        if current_message().attempts == 1:
            raise RetryLater(200)
        note("retried", number)

    @queue.job
    def fan(number: int, payload: str) -> None:
        *members, last = (step.call(number, f"part{part}") for part in range(PARTS))
        step.enqueue_all(members, then=last)

    @queue.job
    def result(number: int, payload: str) -> int:
        note("returned", number)
        return number

    @queue.job
    def slow(number: int, payload: str) -> None:
        note("begun", number)
        while not os.path.exists(f"{os.environ['NOTES']}.{number}"):
            time.sleep(0.1)
        if number % 3 == 1:
            step.enqueue(number, "ended")
        else:
            note("ended", number)

    if os.environ.get("VERSION") == "new":

        @queue.job(unique=True)
        def refund(number: int, payload: str) -> None:
            time.sleep(0.1)
            note("refunded", number)

    @queue.job
    def endless(number: int, payload: str) -> None:
        while True:
            endless.enqueue(number, payload)


for job_queue in job_queues.values():
    define_jobs(job_queue)


def read_results() -> None:
    while True:
        number, job = awaited.get()
        try:
            note("read", job.result(timeout_ms=3_600_000))
        except PlimsollError as error:
            print(f"job {number} has no result: {error!r}", file=sys.stderr)


def prepare_web() -> None:
    for queue in job_queues.values():
        queue.declare()
        if os.environ.get("VERSION") == "new":
            queue.sync_schedules({"new": {"job": "refund", "arguments": {"number": -1, "payload": ""}, "cron": "0 3 29 2 *"}})
    Thread(target=read_results, daemon=True).start()


def send(kind: str, number: int) -> None:
    job = job_queues[queue_for(number)].enqueue(kind, {"number": number, "payload": random_payload()})
    if kind == "result":
        awaited.put((number, job))
