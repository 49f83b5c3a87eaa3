"""The application of test_changing_query.py. app_newsletter.mjs is its twin."""

import os
import signal
from pathlib import Path

from jobs import note, queues, random_payload
from plimsoll_client import Client, current_message

jobs = Client().job_queue(queues()[0], retry_delay_ms=500)


@jobs.job
def mail(subscriber: int, text: str = "") -> None:
    note("mail", subscriber)


@jobs.job
def report() -> None:
    note("report", 0)


@jobs.job
def newsletter(count: int) -> None:
    attempt = current_message().attempts
    note("run", attempt)
    # Before each attempt one person has left, and one has come.
    rows: list[dict[str, object]] = [{"subscriber": number} for number in range(attempt, attempt + count)]
    if attempt == 1:
        rows[-1]["text"] = "too long" * 40_000
    mail.enqueue_all(rows, then=report.call(), atomic=True)
    if attempt == 2:
        os.kill(os.getpid(), signal.SIGKILL)


@jobs.job
def backlog(number: int, text: str) -> None:
    note("backlog", number)


@jobs.job
def large_newsletter(count: int) -> None:
    # Giving way uses no attempt, so the notes count the runs.
    run = Path(os.environ["NOTES"]).read_text().count("run ") + 1
    note("run", run)
    rows = ({"subscriber": number, "text": random_payload()} for number in range(run, run + count))
    mail.enqueue_all(rows, then=report.call(), atomic=True)
