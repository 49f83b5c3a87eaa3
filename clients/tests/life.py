"""The application of test_life.py, also for the worker command. node/life.mjs is its twin.

Each job does what its argument `do` says. The hooks print what they see.
"""

import asyncio
import functools
import logging
import os
import signal
import sys
import time

import plimsoll_client as plimsoll
from driver import IS_ASYNC, done, drive, emit

pool = None


def for_client(function):
    return function if IS_ASYNC else functools.wraps(function)(lambda *positional, **named: drive(function(*positional, **named)))


@for_client
async def start():
    global pool
    if os.environ.get("BROKEN"):
        raise ConnectionError("no database\nFORGED\x1b")
    pool = os.getpid(), IS_ASYNC and asyncio.get_running_loop()
    emit(hook="start", pid=os.getpid())


def has_pool():
    return pool == (os.getpid(), IS_ASYNC and asyncio.get_running_loop())


@for_client
async def stop():
    emit(hook="stop", pid=os.getpid(), has_pool=has_pool())


@for_client
async def report(message, error):
    emit(hook="failure", id=message.id, error=error, has_pool=has_pool())


@for_client
async def broken_hook(message, _error):
    emit(hook="own", id=message.id)
    raise RuntimeError("the hook is broken")


@for_client
async def skip(message, next):
    return {"forget": None, "skip": "cached"}[do] if (do := message.json()["do"]) else await done(next())


@for_client
async def work(do="", text=""):
    message = plimsoll.current_message()
    if do == "log":
        logging.getLogger("shop").info("%s", text)
    elif do == "fail":
        raise RuntimeError(text)
    elif do == "later":
        raise plimsoll.RetryLater(1)
    elif do == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    elif do == "fail at stop":
        emit(pid=os.getpid())
        message.stopping.wait()
        raise plimsoll.Reject("too late")
    elif do == "publish":
        emit(pid=os.getpid())
        while not os.path.exists(text):
            await done((asyncio if IS_ASYNC else time).sleep(0.05))
        emit(publishes=True)
        await done(plain.enqueue())
    elif do in ("sleep", "stubborn"):
        try:
            emit(pid=os.getpid())
            for step in range(6_000):
                message.progress(step)
                await done((asyncio if IS_ASYNC else time).sleep(0.1))
        finally:
            emit(cleans_up=True, cancelled=message.cancelled)
            time.sleep(600 if do == "stubborn" else 0)
    return has_pool()


client = (plimsoll.AsyncClient if IS_ASYNC else plimsoll.Client)(on_worker_start=[start], on_worker_stop=[stop], on_final_failure=[report])
jobs = client.job_queue(os.environ["QUEUE"])
plain = jobs.job(name="plain")(work)
jobs.job(name="timed", timeout_ms=2_000)(work)
jobs.job(name="twice", max_attempts=2, retry_delay_ms=0, on_final_failure=broken_hook)(work)
jobs.job(name="patient", max_attempts=99, retry_delay_ms=7_200_000)(work)
jobs.handler(lambda message: message.text().upper())
for nth in range(int(os.environ.get("MORE_QUEUES", 0))):
    client.job_queue(f"{jobs.name} {nth}").handler(print)
if "REMINDER_MS" in os.environ:
    plimsoll._outage.REMINDER_MS = int(os.environ["REMINDER_MS"])
if "SKIPS" in os.environ:
    client.around_job.append(skip)


async def main():
    await done(jobs.schedule_job("one", plain, {"do": "log"}, cron="0 0 29 2 *"))
    await done(client.worker(jobs).run(until_empty=True))


if sys.argv[1:] == ["embedded"]:
    (asyncio.run if IS_ASYNC else drive)(main())
