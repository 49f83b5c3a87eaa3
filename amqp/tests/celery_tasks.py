"""An application that knows nothing of Plimsoll. BROKER_URL is its broker, and tasks note their work in the file DONE."""

import os
import time
from urllib.request import urlopen

from celery import Celery

app = Celery("celery_tasks", broker=os.environ.get("BROKER_URL"), backend="rpc://")
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1, broker_connection_retry_on_startup=True)


@app.task
def add(x, y):
    return x + y


@app.task(bind=True)
def third_try(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


@app.task(ignore_result=True)
def note(number, _filler=""):
    with open(os.environ["DONE"], "a") as done:
        print(number, time.time(), file=done)


@app.task(ignore_result=True)
def call(url):
    urlopen(url).close()
