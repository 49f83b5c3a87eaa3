"""Does one job with the installed Python client, and prints events as lines of JSON. driver.mjs is its twin.

All of it is written as coroutines. With threads they never suspend, and `drive` runs them without an event loop.
"""

import asyncio
import inspect
import json
import os
import select
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from importlib import import_module

import plimsoll_client as plimsoll

IS_ASYNC = os.environ["CLIENT"] == "asyncio"
SPECIAL = {
    "$nan": float("nan"),
    "$infinity": float("inf"),
    "$set": {1},
    "$map": {1: 2},
    "$binary": b"a",
    "$surrogate": "\ud800",
    "$five minutes": timedelta(minutes=5),
    "$tomorrow": datetime.now(timezone.utc) + timedelta(days=1),
    "$epoch": datetime.fromtimestamp(0, timezone.utc),
    "$wrong date": datetime(2030, 1, 1),
}


def special(value):
    if isinstance(value, dict):
        return {name: special(item) for name, item in value.items()}
    return [special(item) for item in value] if isinstance(value, list) else SPECIAL.get(value, value)


def emit(**event):
    def plain(value):
        if isinstance(value, plimsoll.Message):
            return {"id": value.id, "text": value.text()}
        return {name: item for name, item in vars(value).items() if not name.startswith("_") and name != "results"}

    os.write(1, json.dumps(event, default=plain).encode() + b"\n")


def await_release():
    # Under gevent a read would block all greenlets.
    select.select([0], [], [])


def drive(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


async def done(value):
    return await value if inspect.isawaitable(value) else value


async def blocking(function, *arguments):
    return await asyncio.to_thread(function, *arguments) if IS_ASYNC else function(*arguments)


async def together(coroutines):
    if IS_ASYNC:
        return await asyncio.gather(*coroutines)
    with ThreadPoolExecutor(200) as threads:
        return list(threads.map(drive, coroutines))


async def outcome(call, *arguments, **options):
    try:
        return {"value": await done(call(*arguments, **options))}
    except plimsoll.MessagesDeleted as error:
        return {**vars(error), "first_id": error.first_id}
    except plimsoll.PlimsollError as error:
        return vars(error)
    except (TypeError, ValueError) as error:
        return {"mistake": str(error)}


class Unprintable(Exception):
    def __str__(self):
        raise self


async def behave(message):
    emit(**{**vars(message), "payload": message.payload.hex(), "lease_lost": message.lease_lost.is_set()})
    match message.headers.get("do"):
        case "parse":
            emit(text=message.text(), json=message.json())
        case "answer":
            return special(message.json())
        case "fail":
            raise RuntimeError("no luck \ud800" + "x" * 300_000) from ConnectionError("refused " + "y" * 500)
        case "unprintable":
            raise Unprintable
        case "cancelled":
            raise asyncio.CancelledError
        case "reject":
            raise plimsoll.Reject("not a job")
        case "later":
            raise plimsoll.RetryLater(3_600_000, "busy")
        case "limit key":
            raise plimsoll.Hold(3_600_000.5)
        case "limit queue":
            raise plimsoll.Hold(1e12, "queue")
        case "generator":
            return (step for step in "work")
        case "function":
            return lambda: None
        case "background":
            return [ThreadPoolExecutor().submit(lambda: time.sleep(0.1) or 1 / 0)]
        case "block":
            time.sleep(float(message.headers["seconds"]))
        case "hold":
            await blocking(await_release)
        case "hang":
            try:
                await blocking(message.lease_lost.wait)
            finally:
                # A strict lease also cancels an async handler.
                emit(lease_lost=message.lease_lost.is_set())
            await blocking(await_release)
        case "stuck":
            await done((asyncio if IS_ASYNC else threading).Event().wait())


handle = behave if IS_ASYNC else lambda message: drive(behave(message))


def generator(_message):
    yield


def define_jobs(client, name):
    first, second = client.job_queue(name), client.job_queue(f"{name} 2", max_attempts=1)

    async def any_job():
        return await behave(plimsoll.current_message())

    @first.job
    def add(x, y=0):
        return x + y

    first.job(name="answer")(lambda **value: special(value))
    first.job(name="any")(any_job if IS_ASYNC else lambda: drive(any_job()))
    second.job(name="any", timeout_ms=200)(any_job if IS_ASYNC else lambda: drive(any_job()))
    return first, second, add


async def subscribe(client, topic, subscription):
    """Runs a worker, and after its error and a release runs it again."""

    async def any_message(message):
        if message.headers.get("do") == "publish":
            await done(topic.publish("follow-up"))
        return await behave(message)

    async def any_job():
        return await behave(plimsoll.current_message())

    subscription.handler(any_message if IS_ASYNC else lambda message: drive(any_message(message)))
    subscription.job(name="any")(any_job if IS_ASYNC else lambda: drive(any_job()))
    worker = client.worker(subscription)
    emit(**await outcome(worker.run))
    await_release()
    await done(worker.run())


async def follow(messages):
    while True:
        message = await anext(messages) if IS_ASYNC else next(messages)
        emit(id=message.id, text=message.text())
        if message.headers["do"] == "end":
            await done(messages.aclose() if IS_ASYNC else messages.close())
            return emit(ended=True)


def pauses(job):
    retry, found = import_module("plimsoll_client._retry").Retry(job["timeout_ms"], 0, keyed=job["keyed"]), []
    for now_ms, status, retry_after_ms, jitter, *code in job["tries"]:
        error = plimsoll.PlimsollError("".join(code), "", status)
        error.outcome_unknown, error.retry_after_ms = status == 504, retry_after_ms
        found.append(retry.pause_ms(error, now_ms, now_ms, jitter))
    return found


def waits(steps):
    """Each step is a call at its time, with its response. Returns the wait and the remaining calls after each."""
    schedule, found = import_module("plimsoll_client._schedule").Schedule(0), []
    for now_ms, status, headers in steps:
        schedule.take(now_ms)
        schedule.learn(status, import_module("plimsoll_client._rate_headers").read_hints(status, headers, 1_800_000_000), now_ms)
        found.append([round(schedule.turn(now_ms, 0)[0]), schedule.remaining(now_ms)])
    return found


async def pace():
    pacer, begun = plimsoll.Pacer(1, 50), time.monotonic()
    ready = pacer.ready_async if IS_ASYNC else pacer.ready
    await together([outcome(ready) for _ in range(5)])
    emit(ms=(time.monotonic() - begun) * 1_000)
    for _ in range(4):
        pacer.observe(200, {})
    pacer.observe(200, {"X-RateLimit-Remaining": "1", "X-RateLimit-Reset": "3600"})
    await done(ready())
    try:
        await done(ready(within_ms=600_000))
    except plimsoll.NotReady as error:
        emit(by=error.by, ms=error.ms, is_hold=isinstance(error, plimsoll.Hold), remaining=pacer.remaining)
    threading.Timer(0.05, pacer.observe, (200, [(b"RateLimit", b"a;r=9;t=3600")])).start()
    await done(ready())
    emit(freed=True)


def serve_fake():
    """Puts the fake behind a port, so that the suite can treat it as a broker."""
    import http.server

    from plimsoll_client._transport import Transport
    from plimsoll_client._waits import block
    from plimsoll_client.testing import FakeBroker

    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self):
            status, fields = block(Transport.fake(self.command, self.path, self.rfile.read(int(self.headers["Content-Length"] or 0))))
            body = json.dumps(fields).encode()
            self.wfile.write(b"HTTP/1.0 %d -\r\ncontent-length: %d\r\n\r\n%s" % (status, len(body), body))

        do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = answer

    http.server.ThreadingHTTPServer.request_queue_size = 256
    with FakeBroker(), http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        emit(url=f"http://127.0.0.1:{server.server_port}")
        server.serve_forever()


async def main(job):
    client = (plimsoll.AsyncClient if IS_ASYNC else plimsoll.Client)(**job["client"])
    queue, payloads, options = client.queue(job["queue"]), job["payloads"], special(job["options"])
    if "topic" in options:
        topic = client.topic(**options["topic"])
        queue = topic.subscription(job["queue"], **options["subscription"]) if "subscription" in options else topic
    match job["do"]:
        case "subscribe":
            await subscribe(client, topic, queue)
        case "tail":
            emit(**await outcome(follow, topic.tail(*special(payloads))))
        case "declare":
            for nth, one in enumerate(options.get("throttles", [])):
                if "only" not in one:
                    options["throttles"][nth] = plimsoll.Throttle(**one | {"limits": [plimsoll.Limit(**of) for of in one["limits"]]})
            await done(queue.declare(**options))
            emit()
        case "publish":
            for payload in payloads:
                emit(**vars(await done(queue.publish(bytes(payload) if isinstance(payload, list) else payload, **options))))
        case "call":
            target = client.job_queue(job["queue"], **options["settings"]) if "settings" in options else queue
            for name, *arguments, named in special(payloads):
                if name == "wait":
                    await_release()
                    continue
                if name == "publish_all":
                    arguments = [[tuple(one) if isinstance(one, list) else one for one in arguments[0]]]
                emit(**await outcome(getattr(client if name == "close" else target, name), *arguments, **named))
        case "together":
            emit(outcomes=await together([outcome(getattr(queue, name), argument, **named) for name, argument, named in payloads]))
        case "work":
            declared = options.pop("throttles", [])
            throttles = [plimsoll.Throttle(**one | {"limits": [plimsoll.Limit(**of) for of in one["limits"]]}) for one in declared]
            await done(queue.worker(generator if payloads else handle, throttles=throttles, **options).run())
        case "workers":
            runs = [client.queue(name).worker(handle).run for name in payloads]
            if not IS_ASYNC:
                for run in runs[1:]:
                    threading.Thread(target=run).start()
            await done(asyncio.gather(*(run() for run in runs)) if IS_ASYNC else runs[0]())
        case "again":
            worker = queue.worker(handle)
            emit(**await outcome(worker.run))
            await_release()
            await done(worker.run())
        case "jobs":
            *queues, _ = define_jobs(client, job["queue"])
            for name in payloads:
                queues[0].job(name=name, unique=True)(lambda: None)
            await done(client.worker(*queues, **options).run())
        case "test jobs":
            with import_module("plimsoll_client.testing").FakeBroker() as broker:
                *queues, add = define_jobs(client, job["queue"])
                worker = client.worker(*queues)
                sums = [await done(add.options(delay_ms=600_000).enqueue(2, y=3)), *await done(add.enqueue_all([{"x": 1}, {"x": 2}]))]
                for _ in range(2):
                    await done(worker.run(until_empty=True))
                    emit(outcomes=[await outcome(one.result, 0) for one in sums])
                    broker.advance(600_000)
        case "retry":
            emit(pauses=pauses(options))
        case "schedule":
            emit(waits=[waits(steps) for steps in payloads])
        case "pace":
            await pace()
        case "fake":
            serve_fake()


async def exit_code(path):
    try:
        with open(path) as file:
            await main(json.load(file))
    except plimsoll.PlimsollError as failure:
        emit(**vars(failure))
        return 1
    except (TypeError, ValueError) as mistake:
        emit(mistake=str(mistake))
        return 2
    return 0


if __name__ == "__main__":
    sys.exit((asyncio.run if IS_ASYNC else drive)(exit_code(sys.argv[1])))
