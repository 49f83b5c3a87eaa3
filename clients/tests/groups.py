"""The application of test_groups.py, for threads, asyncio and the worker command. node/groups.mjs is its twin.

It enqueues trees. A leaf is a text that says what its job does, and a group is a list of its last step and its members.
"""

import asyncio
import functools
import json
import multiprocessing
import os
import sys
from concurrent.futures import ThreadPoolExecutor

from driver import IS_ASYNC, blocking, done, drive, emit, outcome
from plimsoll_client import AsyncClient, Client, Reject, RetryLater, current_message
from plimsoll_client._places import Places

Places.turn_ms = int(os.environ.get("TURN_MS", Places.turn_ms))
client = (AsyncClient if IS_ASYNC else Client)()
jobs, others = client.job_queue(os.environ["QUEUE"]), client.job_queue(os.environ["QUEUE"] + " 2")


def define(queue, name, function, **options):
    return queue.job(name=name, **options)(function if IS_ASYNC else lambda **arguments: drive(function(**arguments)))


async def run_step(text):
    message = current_message()
    emit(text=text, group=message.group, headers=message.headers, pid=os.getpid())
    if text == "reject":
        raise Reject
    if text in ("long", "finish"):
        for value in (*range(1_000), {"done": "ü"}, "x" * 255, float("nan")):
            message.progress(value)
        try:
            await (asyncio.Event().wait() if IS_ASYNC else blocking(message.lease_lost.wait))
        except asyncio.CancelledError:
            pass
        emit(cancelled=message.cancelled)
        if text == "long":
            raise RuntimeError


def call(tree):
    if tree == "shared":
        return shared
    if tree == "changing":
        return step.call(text=os.urandom(8).hex())
    return call(tree[0]).after(map(call, tree[1:])) if isinstance(tree, list) else special.get(tree, step).call(text=tree)


def enqueue(tree, **options):
    items = (call(one) if isinstance(one, list) else {"text": one} for one in tree[1:])
    return step.enqueue_all(items, then=call(tree[0]) if tree[0] else None, **options)


def enqueue_in_pool(tree):
    (asyncio.run if IS_ASYNC else drive)(done(enqueue(tree)))


@functools.cache
def lasting_pool():
    return multiprocessing.get_context("fork").Pool(1)


async def run_plain(message):
    emit(duplicate=(await done(enqueue(["last", "a"], group=message.payload.decode() or None))).duplicate)
    raise Reject


async def run_parent(attempts, group=None, in_thread=False, in_pool=False, pause_ms=0, atomic=False):
    """Has a list of trees for each attempt."""
    for tree in attempts[current_message().attempts - 1]:
        if tree == "reject":
            raise Reject
        options = {"group": group, "atomic": atomic}
        if in_thread:
            with ThreadPoolExecutor() as pool:
                pool.submit(enqueue, tree, **options).result()
        elif in_pool:
            lasting_pool().apply(enqueue_in_pool, [tree])
        else:
            await done(enqueue(tree, **options))
    if current_message().attempts < len(attempts):
        raise RetryLater(pause_ms)


step = define(jobs, "step", run_step)
shared = step.call(text="shared")
special = {
    "partial": define(jobs, "partial", run_step, partial_groups=True),
    "elsewhere": define(others, "step", run_step),
}
define(jobs, "parent", run_parent), define(others, "parent", run_parent)


async def main(steps):
    if isinstance(steps, str):
        source = type(client)(**json.loads(os.environ["SOURCE"])) if "SOURCE" in os.environ else client
        await done(source.queue(steps).worker(run_plain if IS_ASYNC else lambda message: drive(run_plain(message))).run())
        return
    for tree, options in steps:
        emit(**await outcome(enqueue, tree, **options))
    if not steps:
        await done(client.worker(jobs, others).run())


if __name__ == "__main__":
    (asyncio.run if IS_ASYNC else drive)(main(json.loads(sys.argv[1])))
