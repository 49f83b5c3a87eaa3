"""The interface for asyncio. `_client` describes each call."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from . import _cron, _io
from ._cron import ScheduledJob, ScheduleOptions
from ._follow_ups import within
from ._groups import Call
from ._jobs import DEFAULTS, BaseJob, Calls, FailureOptions, H, Registry, plans
from ._message import Message, handled
from ._operations import BaseClient, Operations, Published, State
from ._options import Payload, Position, PublishOptions, QueueConfig, QueueSettings, SubscriptionSettings, TopicSettings, WorkerOptions
from ._options import write_json_line, write_line, write_lines
from ._throttle import Throttle
from ._topics import REPLAY_MS, Replay, Tail, TopicOperations
from ._values import Duration
from ._worker import AsyncWorker, plan_for_handler

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")
C = TypeVar("C")


async def wait(call: Coroutine[Any, Any, R]) -> R:
    """A job's call is more patient than others, so the I/O thread must know the job."""
    return await _io.wait(within(handled.get(None), lambda _: call)(None))


class AsyncClient(BaseClient):
    """As `Client`. It belongs to no event loop, so it can be made at import time. A cancelled publish may have been stored."""

    _is_async = True

    def queue(self, name: str) -> AsyncQueue:
        return AsyncQueue(Operations(self, name))

    def job_queue(self, name: str, *, throttles: Sequence[Throttle] = (), **settings: Unpack[QueueSettings]) -> AsyncJobQueue:
        return AsyncJobQueue(Registry(Operations(self, name, DEFAULTS, settings), throttles))

    def topic(self, name: str, **settings: Unpack[TopicSettings]) -> AsyncTopic:
        return AsyncTopic(TopicOperations(self, name, settings))

    def worker(self, *queues: AsyncJobQueue, **options: Unpack[WorkerOptions]) -> AsyncWorker:
        return AsyncWorker(plans([queue._registry for queue in queues], options))

    async def close(self) -> None:
        await wait(self._close())

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncDestination:
    """As `Destination`."""

    def __init__(self, operations: Operations) -> None:
        self.name = operations.name
        self._operations = operations

    async def publish(self, payload: Payload, **options: Unpack[PublishOptions]) -> Published:
        return await self._operations.publish_async(write_line(payload, options))

    async def publish_json(self, value: object, **options: Unpack[PublishOptions]) -> Published:
        return await self._operations.publish_async(write_json_line(value, options))

    async def publish_all(
        self, messages: Iterable[Payload | tuple[Payload, PublishOptions]], **options: Unpack[PublishOptions]
    ) -> list[Published]:
        return await self._operations.publish_all_async(write_lines(messages, options))

    async def status(self) -> dict[str, Any]:
        return await wait(self._operations.status())

    async def peek(self, limit: int = 32) -> list[Message]:
        return await wait(self._operations.peek(limit))

    async def search(
        self,
        text: str | None = None,
        *,
        state: State | None = None,
        correlation_id: str | None = None,
        header: str | None = None,
        limit: int = 100,
    ) -> list[dict[str, Any]]:
        fields = {"text": text, "state": state, "correlation_id": correlation_id, "header": header}
        return await wait(self._operations.search(fields, limit))

    async def set_schedule(self, name: str, payload: Payload = "", **options: Unpack[ScheduleOptions]) -> dict[str, Any]:
        return await wait(_cron.put(self._operations, name, write_line(payload, _cron.message_options(options)), options))

    async def schedules(self) -> list[dict[str, Any]]:
        return await wait(_cron.list_all(self._operations))

    async def schedule(self, name: str, times: int = 5) -> dict[str, Any]:
        return await wait(_cron.ask(self._operations, "GET", name, f"?next={int(times)}"))

    async def pause_schedule(self, name: str) -> dict[str, Any]:
        return await wait(_cron.ask(self._operations, "POST", name, "/pause"))

    async def resume_schedule(self, name: str) -> dict[str, Any]:
        return await wait(_cron.ask(self._operations, "POST", name, "/resume"))

    async def run_schedule(self, name: str) -> str:
        return await wait(_cron.run(self._operations, name))

    async def delete_schedule(self, name: str) -> bool:
        return await wait(_cron.delete(self._operations, name))


class AsyncQueue(AsyncDestination):
    """As `Queue`."""

    async def declare(self, **settings: Unpack[QueueConfig]) -> None:
        await wait(self._operations.declare(settings))

    async def update(self, **settings: Unpack[QueueConfig]) -> None:
        await wait(self._operations.update(settings))

    async def result(self, id: str, timeout_ms: Duration = 30_000) -> Any:
        return await wait(self._operations.result(id, timeout_ms))

    async def cancel(self, id: str, *, running: bool = False) -> bool:
        return await wait(self._operations.cancel(id, running))

    async def delete_message(self, id: str) -> bool:
        return await wait(self._operations.delete_message(id))

    async def message_status(self, id: str) -> dict[str, Any]:
        return await wait(self._operations.message_status(id))

    async def dead(self, *, after: str | None = None, limit: int = 100) -> list[dict[str, Any]]:
        return await wait(self._operations.dead(after, limit))

    async def run_now(self, id: str) -> bool:
        return await wait(self._operations.run_now(id))

    async def trace(self, id: str) -> str | None:
        return await wait(self._operations.trace(id))

    async def dead_groups(self) -> list[dict[str, Any]]:
        return await wait(self._operations.dead_groups())

    async def redrive(self, ids: Iterable[str] | None = None) -> int:
        return await wait(self._operations.redrive(ids))

    def worker(self, handler: Callable[[Message], object], **options: Unpack[WorkerOptions]) -> AsyncWorker:
        """An async handler runs on the event loop of `run`, and any other in a thread."""
        return AsyncWorker([plan_for_handler(self._operations, handler, options, may_be_async=True)])


class Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Awaitable[R]], /) -> AsyncJob[P, R, Awaitable[R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> AsyncJob[P, R, R]: ...


class AsyncJobQueue(AsyncQueue):
    """As `JobQueue`. Its jobs may be async functions."""

    def __init__(self, registry: Registry) -> None:
        super().__init__(registry.queue)
        self._registry = registry

    @overload
    def job(self, function: Callable[P, Awaitable[R]], /) -> AsyncJob[P, R, Awaitable[R]]: ...
    @overload
    def job(self, function: Callable[P, R], /) -> AsyncJob[P, R, R]: ...
    @overload
    def job(
        self,
        /,
        *,
        name: str | None = None,
        timeout_ms: Duration | None = None,
        unique: bool = False,
        partial_groups: bool = False,
        **options: Unpack[FailureOptions],
    ) -> Decorator: ...
    def job(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        timeout_ms: Duration | None = None,
        unique: bool = False,
        partial_groups: bool = False,
        **options: Unpack[FailureOptions],
    ) -> Any:
        def register(function: Callable[..., Any]) -> BaseJob:
            job: BaseJob = AsyncJob(self._registry, function, name)
            self._registry.add(job.name, function, timeout_ms, unique, partial_groups, options)
            return job

        return register if function is None else register(function)

    @overload
    def handler(self, function: H, /) -> H: ...
    @overload
    def handler(self, /, *, timeout_ms: Duration | None = None, **options: Unpack[FailureOptions]) -> Callable[[H], H]: ...
    def handler(self, function: H | None = None, /, *, timeout_ms: Duration | None = None, **options: Unpack[FailureOptions]) -> Any:
        register = functools.partial(self._registry.add_handler, timeout=timeout_ms, options=options)
        return register if function is None else register(function)

    async def schedule_job(
        self, name: str, job: str | BaseJob, arguments: Mapping[str, Any] | None = None, **options: Unpack[ScheduleOptions]
    ) -> dict[str, Any]:
        return await wait(_cron.put(self._operations, name, self._registry.write_scheduled(job, arguments, options), options))

    async def sync_schedules(self, schedules: Mapping[str, ScheduledJob]) -> list[str]:
        return await wait(_cron.sync(self._operations, self._registry.write_schedules(schedules)))

    async def enqueue(
        self, name: str, arguments: Mapping[str, Any] | None = None, *, unique: bool = False, **options: Unpack[PublishOptions]
    ) -> AsyncEnqueued[Any]:
        return AsyncEnqueued(self._operations, await self._operations.publish_async(self._registry.write(name, arguments, options, unique)))


class AsyncTopic(AsyncDestination):
    """As `Topic`."""

    def __init__(self, operations: Operations) -> None:
        super().__init__(operations)
        self._registry = Registry(operations)

    async def declare(self, **settings: Unpack[TopicSettings]) -> None:
        await wait(self._operations.declare(settings))

    async def update(self, **settings: Unpack[TopicSettings]) -> None:
        await wait(self._operations.update(settings))

    async def enqueue(self, name: str, arguments: Mapping[str, Any] | None = None, **options: Unpack[PublishOptions]) -> Published:
        return await self._operations.publish_async(self._registry.write(name, arguments, options))

    def subscription(self, name: str, *, throttles: Sequence[Throttle] = (), **settings: Unpack[SubscriptionSettings]) -> AsyncSubscription:
        return AsyncSubscription(Registry(TopicOperations(self._operations._client, name, settings, self._operations), throttles))

    async def tail(self, start: Position = "latest") -> AsyncGenerator[Message, None]:
        tail = Tail(self._operations, start)
        while True:
            for message in await wait(tail.next_page()):
                yield message


class AsyncSubscription(AsyncJobQueue):
    """As `Subscription`."""

    async def replay(self, since: Position, timeout_ms: Duration = REPLAY_MS) -> int:
        replay = Replay(self._operations, since, timeout_ms)
        try:
            return await wait(replay.run())
        finally:
            # A cancellation may come now, or again.
            await asyncio.shield(wait(replay.resume()))


class AsyncJob(BaseJob, Generic[P, R, C]):
    """As `Job`. R is the job's result, and C what a direct call returns."""

    def __call__(self, *positional: P.args, **named: P.kwargs) -> C:
        return cast(C, self._run_here(positional, named))

    def options(self, **options: Unpack[PublishOptions]) -> AsyncJob[P, R, C]:
        return self._with(options)

    async def enqueue(self, *positional: P.args, **named: P.kwargs) -> AsyncEnqueued[R]:
        return AsyncEnqueued(self._queue, await self._queue.publish_async(self._line(positional, named)))

    def call(self, /, *positional: P.args, **named: P.kwargs) -> Call:
        return self._call(positional, named)

    @overload
    async def enqueue_all(self, calls: Iterable[Mapping[str, object]]) -> list[AsyncEnqueued[R]]: ...
    @overload
    async def enqueue_all(self, calls: Calls, *, then: Call, group: str | None = None, atomic: bool = False) -> AsyncEnqueued[Any]: ...
    async def enqueue_all(self, calls: Calls, *, then: Call | None = None, group: str | None = None, atomic: bool = False) -> Any:
        sent = await self._queue.send_async(*self._bulk(calls, then, group, atomic))
        return AsyncEnqueued(self._queue, sent) if then else [AsyncEnqueued(self._queue, one) for one in sent]


class AsyncEnqueued(Generic[R]):
    """As `Enqueued`."""

    def __init__(self, queue: Operations, published: Published) -> None:
        self.id, self.duplicate, self._queue = published.id, published.duplicate, queue

    async def result(self, timeout_ms: Duration = 30_000) -> R:
        return cast(R, await wait(self._queue.result(self.id, timeout_ms)))

    async def cancel(self, *, running: bool = False) -> bool:
        return await wait(self._queue.cancel(self.id, running))

    async def status(self) -> dict[str, Any]:
        return await wait(self._queue.message_status(self.id))
