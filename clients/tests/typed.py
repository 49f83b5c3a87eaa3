"""Never run: `mypy --strict` checks it against the installed package."""

from datetime import datetime, timedelta
from pathlib import Path

from plimsoll_client import AsyncClient, Client, DeadLetter, Hold, Limit, Message, PlimsollError, Published, Queue, Reject, Throttle, Worker
from plimsoll_client import MessagesDeleted, Subscription
from plimsoll_client.django import on_commit
from plimsoll_client.django import outbox as django_outbox
from plimsoll_client.outbox import outbox


class AsyncSession:
    async def execute(self, statement: str) -> None: ...


def plain_queues(message: Message) -> tuple[object, ...]:
    with Client("url", token=None, ca_file=Path(), timeout_ms=1.5) as client:
        queue: Queue = client.queue(name="a")
        queue.declare(max_attempts=1, overflow="reject", ordering_key=["fairness_key", {"header": "a"}], dead_letter_queue="b")
        one: Published = queue.publish(payload=b"", key=None, headers={}, content_type="", correlation_id="", priority=1)
        queue.publish("", ttl_ms=None, delay_ms=1, fairness_key="")
        throttle = Throttle("a", [Limit(count=1, per_ms=1)], key=[{"attribute": "a"}], when_key_missing="unthrottled")
        worker: Worker = queue.worker(handler=print, concurrency=1, lease_ms=None, extend_for_ms=1.5, consumer="", throttles=[throttle])
        worker.run(signals=False)
        worker.stop()
        client.close()
    error, dead = PlimsollError(code="", message="", status=1), message.dead_letter
    letter: DeadLetter | None = dead
    fields = error.outcome_unknown, error.key, error.retry_after_ms, error.request_id, error.details, one.id, one.duplicate, letter
    return fields, Message("1", b"").text(), message.json(), message.lease_lost.wait(), Hold(ms=1, scope="queue").ms, Reject("")


def a_window_is_a_number(limit: Limit) -> float:
    Limit(1, timedelta(seconds=1)), Limit(count=1, per_ms=1.5), range(limit.per_ms)
    Limit(1, "1")  # type: ignore[arg-type]
    return 1000 / limit.per_ms


async def jobs_keep_their_types() -> int:
    blocking, waiting = Client().job_queue("a"), AsyncClient().job_queue("a")

    @blocking.job
    def add(x: int) -> int:
        return x

    @waiting.job(timeout_ms=1)
    async def fetch(x: int) -> int:
        return x

    @blocking.handler(max_attempts=2, on_final_failure=lambda message, error: message.id + error)
    def webhook(message: Message) -> int:
        return message.attempts

    blocking.schedule_job("a", add, {"x": webhook(Message("1", b""))}, cron="@daily")
    await waiting.sync_schedules({"a": {"job": fetch, "cron": "@daily"}})
    on_commit(add).enqueue("text")  # type: ignore[arg-type]
    django_outbox(add).enqueue("text")  # type: ignore[arg-type]
    outbox(add, object()).enqueue("text")  # type: ignore[arg-type]
    outbox(blocking, object()).publish_json(1, priority=1)
    await outbox(add, AsyncSession()).enqueue(1)
    await outbox(fetch, AsyncSession()).enqueue("text")  # type: ignore[arg-type]
    add.enqueue("text")  # type: ignore[arg-type]
    await fetch.options(priority=1).enqueue(y=1)  # type: ignore[call-arg]
    add.call("text")  # type: ignore[arg-type]
    add.enqueue_all([{"x": 1}, add.call(1).after([])], then=add.call(1)).cancel(running=True)
    await (await fetch.enqueue_all([{"x": 1}]))[0].status()
    assert blocking.delete_message("1") and await waiting.delete_message("1")
    return add(1) + add.enqueue(1).result() + await fetch(1) + await (await fetch.enqueue(1)).result()


async def topics_keep_their_types(since: datetime, deleted: MessagesDeleted) -> int:
    orders, waiting = Client().topic("a", retention_ms=timedelta(days=1)), AsyncClient().topic("a")
    billing: Subscription = orders.subscription("b", start=since, when_behind="skip", max_attempts=1)
    Client().worker(billing)
    billing.update(when_behind="hold")
    outbox(orders, object()).enqueue("placed", {"id": 1})
    django_outbox(orders).publish_json(1)
    await outbox(waiting, AsyncSession()).publish("")
    orders.update(max_attempts=1)  # type: ignore[call-arg]
    orders.redrive()  # type: ignore[attr-defined]
    billing.replay(1.5)  # type: ignore[arg-type]
    async for message in waiting.tail(deleted.first_id):
        return message.attempts + await waiting.subscription("b").replay(7)
    return billing.replay(since=since) + next(orders.tail()).published_ms
