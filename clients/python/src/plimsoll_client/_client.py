"""The blocking interface. `_async_client` has the same calls for asyncio."""

from __future__ import annotations

import functools
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, cast, overload

from . import _cron
from ._cron import ScheduledJob, ScheduleOptions
from ._groups import Call
from ._jobs import DEFAULTS, BaseJob, Calls, FailureOptions, H, Registry, plans
from ._message import Message
from ._operations import BaseClient, Operations, Published, State
from ._options import Payload, Position, PublishOptions, QueueConfig, QueueSettings, SubscriptionSettings, TopicSettings, WorkerOptions
from ._options import write_json_line, write_line, write_lines
from ._throttle import Throttle
from ._topics import REPLAY_MS, Replay, Tail, TopicOperations
from ._values import Duration
from ._waits import block
from ._worker import Worker, plan_for_handler

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")


class Client(BaseClient):
    """One broker or cluster. Threads and forked processes may share a client."""

    def queue(self, name: str) -> Queue:
        """Returns the queue with this name, without a request."""
        return Queue(Operations(self, name))

    def job_queue(self, name: str, *, throttles: Sequence[Throttle] = (), **settings: Unpack[QueueSettings]) -> JobQueue:
        """Returns a queue for named jobs, without a request. Its first use creates it, with back-off, results and `settings`."""
        return JobQueue(Registry(Operations(self, name, DEFAULTS, settings), throttles))

    def topic(self, name: str, **settings: Unpack[TopicSettings]) -> Topic:
        """Returns a topic, without a request. Its first use creates it, with `settings`."""
        return Topic(TopicOperations(self, name, settings))

    def worker(self, *queues: JobQueue, **options: Unpack[WorkerOptions]) -> Worker:
        """Returns a worker for all jobs of these queues. `Worker.run` starts it."""
        return Worker(plans([queue._registry for queue in queues], options))

    def close(self) -> None:
        """Waits for the publishes in progress, and closes the idle connections."""
        block(self._close())

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Destination:
    """The calls that queues and topics share."""

    def __init__(self, operations: Operations) -> None:
        self.name = operations.name
        self._operations = operations

    def publish(self, payload: Payload, **options: Unpack[PublishOptions]) -> Published:
        """Returns when the message is on the broker's disk. After a refusal it waits, and tries again until the timeout."""
        return self._operations.publish(write_line(payload, options))

    def publish_json(self, value: object, **options: Unpack[PublishOptions]) -> Published:
        """Publishes a value as JSON. Refuses what JSON would change, such as NaN or a key that is not text."""
        return self._operations.publish(write_json_line(value, options))

    def publish_all(
        self, messages: Iterable[Payload | tuple[Payload, PublishOptions]], **options: Unpack[PublishOptions]
    ) -> list[Published]:
        """Publishes payloads, or pairs of a payload and its options. If any fails, it raises that error, with `results` for all."""
        return self._operations.publish_all(write_lines(messages, options))

    def status(self) -> dict[str, Any]:
        """The queue as the HTTP API shows it, with `messages`, `totals` and `settings`."""
        return block(self._operations.status())

    def peek(self, limit: int = 32) -> list[Message]:
        """The next ready messages, at most 32, without leasing them."""
        return block(self._operations.peek(limit))

    def search(
        self,
        text: str | None = None,
        *,
        state: State | None = None,
        correlation_id: str | None = None,
        header: str | None = None,
        limit: int = 100,
    ) -> list[dict[str, Any]]:
        """Lists or searches messages and kept outcomes, each with its `id`, `state` and `error`. `header` is NAME or NAME:VALUE."""
        fields = {"text": text, "state": state, "correlation_id": correlation_id, "header": header}
        return block(self._operations.search(fields, limit))

    def set_schedule(self, name: str, payload: Payload = "", **options: Unpack[ScheduleOptions]) -> dict[str, Any]:
        """Creates or replaces a schedule, which publishes this message at each due time. The same one again changes nothing."""
        return block(_cron.put(self._operations, name, write_line(payload, _cron.message_options(options)), options))

    def schedules(self) -> list[dict[str, Any]]:
        """The queue's schedules by name, as the HTTP API shows them."""
        return block(_cron.list_all(self._operations))

    def schedule(self, name: str, times: int = 5) -> dict[str, Any]:
        """One schedule, with so many due times in `next_ms`, at most 100."""
        return block(_cron.ask(self._operations, "GET", name, f"?next={int(times)}"))

    def pause_schedule(self, name: str) -> dict[str, Any]:
        """Nothing is due until the schedule is resumed."""
        return block(_cron.ask(self._operations, "POST", name, "/pause"))

    def resume_schedule(self, name: str) -> dict[str, Any]:
        """Lets a schedule go on with its first due time from now."""
        return block(_cron.ask(self._operations, "POST", name, "/resume"))

    def run_schedule(self, name: str) -> str:
        """Publishes a schedule's message now, and returns its id. A try with an unknown outcome is not repeated."""
        return block(_cron.run(self._operations, name))

    def delete_schedule(self, name: str) -> bool:
        """Returns False if there was none. Its messages stay."""
        return block(_cron.delete(self._operations, name))


class Queue(Destination):
    """One queue. `Client.queue` makes one."""

    def declare(self, **settings: Unpack[QueueConfig]) -> None:
        """Creates the queue if it is missing. Fails with QUEUE_EXISTS if one of these settings differs; others do not matter."""
        block(self._operations.declare(settings))

    def update(self, **settings: Unpack[QueueConfig]) -> None:
        """Changes these settings, and no others. None stands for the default."""
        block(self._operations.update(settings))

    def result(self, id: str, timeout_ms: Duration = 30_000) -> Any:
        """Waits for what the message's handler returns. Fails with JOB_FAILED, RESULT_TIMEOUT or RESULT_NOT_KEPT."""
        return block(self._operations.result(id, timeout_ms))

    def cancel(self, id: str, *, running: bool = False) -> bool:
        """Deletes a ready, delayed or dead message, and with `running` stops one in flight. Returns False for any other."""
        return block(self._operations.cancel(id, running))

    def delete_message(self, id: str) -> bool:
        """As `cancel` with `running`, but it also deletes a finished message's outcome, result and stack trace."""
        return block(self._operations.delete_message(id))

    def message_status(self, id: str) -> dict[str, Any]:
        """A message's `state`, `attempts`, last `error`, `progress` and `cancelling`, or `how` it has finished. It does not wait."""
        return block(self._operations.message_status(id))

    def dead(self, *, after: str | None = None, limit: int = 100) -> list[dict[str, Any]]:
        """Dead messages by id, at most 1,000, each with its `id`, `reason` and `error`."""
        return block(self._operations.dead(after, limit))

    def run_now(self, id: str) -> bool:
        """Makes a delayed or retrying message ready. Returns False if it is in another state."""
        return block(self._operations.run_now(id))

    def trace(self, id: str) -> str | None:
        """The stack trace of a message's last failure, while the broker keeps it."""
        return block(self._operations.trace(id))

    def dead_groups(self) -> list[dict[str, Any]]:
        """Dead messages by error, the largest group first, each with its `group`, `reason` and `count`."""
        return block(self._operations.dead_groups())

    def redrive(self, ids: Iterable[str] | None = None) -> int:
        """Makes these dead messages ready again, or all of them. Returns how many."""
        return block(self._operations.redrive(ids))

    def worker(self, handler: Callable[[Message], object], **options: Unpack[WorkerOptions]) -> Worker:
        """Returns a worker that calls `handler` in threads of its own, and extends the lease meanwhile. `Worker.run` starts it.

        A return acknowledges the message with its result, `Reject` makes it dead, and any other exception gives it back.
        """
        return Worker([plan_for_handler(self._operations, handler, options, may_be_async=False)])


class JobQueue(Queue):
    """A queue of named jobs. `Client.job_queue` makes one."""

    def __init__(self, registry: Registry) -> None:
        super().__init__(registry.queue)
        self._registry = registry

    @overload
    def job(self, function: Callable[P, R], /) -> Job[P, R]: ...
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
    ) -> Callable[[Callable[P, R]], Job[P, R]]: ...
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
        """A decorator that makes a function a job of this queue, by default under its own name.

        A `unique` job is a repeat while one with its name and arguments is unfinished. With `partial_groups` it also runs as the
        last step of a group whose members have failed or are missing.
        """

        def register(function: Callable[P, R]) -> Job[P, R]:
            job: Job[P, R] = Job(self._registry, function, name)
            self._registry.add(job.name, function, timeout_ms, unique, partial_groups, options)
            return job

        return register if function is None else register(function)

    @overload
    def handler(self, function: H, /) -> H: ...
    @overload
    def handler(self, /, *, timeout_ms: Duration | None = None, **options: Unpack[FailureOptions]) -> Callable[[H], H]: ...
    def handler(self, function: H | None = None, /, *, timeout_ms: Duration | None = None, **options: Unpack[FailureOptions]) -> Any:
        """A decorator for the function that gets each message without a job's name, such as a webhook."""
        register = functools.partial(self._registry.add_handler, timeout=timeout_ms, options=options)
        return register if function is None else register(function)

    def schedule_job(
        self, name: str, job: str | BaseJob, arguments: Mapping[str, Any] | None = None, **options: Unpack[ScheduleOptions]
    ) -> dict[str, Any]:
        """As `set_schedule`, for this job, or the job with this name."""
        return block(_cron.put(self._operations, name, self._registry.write_scheduled(job, arguments, options), options))

    def sync_schedules(self, schedules: Mapping[str, ScheduledJob]) -> list[str]:
        """Sets these schedules by name, and deletes all others of the queue. Returns the names of the deleted ones."""
        return block(_cron.sync(self._operations, self._registry.write_schedules(schedules)))

    def enqueue(
        self, name: str, arguments: Mapping[str, Any] | None = None, *, unique: bool = False, **options: Unpack[PublishOptions]
    ) -> Enqueued[Any]:
        """Publishes a job whose code this program does not have."""
        return Enqueued(self._operations, self._operations.publish(self._registry.write(name, arguments, options, unique)))


class Topic(Destination):
    """Keeps its messages, so that each subscription gets all of them. `Client.topic` makes one."""

    def __init__(self, operations: Operations) -> None:
        super().__init__(operations)
        self._registry = Registry(operations)

    def declare(self, **settings: Unpack[TopicSettings]) -> None:
        """As `Queue.declare`."""
        block(self._operations.declare(settings))

    def update(self, **settings: Unpack[TopicSettings]) -> None:
        """As `Queue.update`."""
        block(self._operations.update(settings))

    def enqueue(self, name: str, arguments: Mapping[str, Any] | None = None, **options: Unpack[PublishOptions]) -> Published:
        """Publishes a job. Each subscription runs its own job of this name, and needs one."""
        return self._operations.publish(self._registry.write(name, arguments, options))

    def subscription(self, name: str, *, throttles: Sequence[Throttle] = (), **settings: Unpack[SubscriptionSettings]) -> Subscription:
        """Returns a subscription, without a request. Its worker or `declare` creates it, and the topic if that is missing."""
        return Subscription(Registry(TopicOperations(self._operations._client, name, settings, self._operations), throttles))

    def tail(self, start: Position = "latest") -> Generator[Message, None, None]:
        """Yields each message once, in order, and waits for more, also through outages. Fails with `MessagesDeleted` at a gap.

        The first iteration finds the start. The broker stores nothing about a tail, and keeps no message for it.
        """
        tail = Tail(self._operations, start)
        while True:
            yield from block(tail.next_page())


class Subscription(JobQueue):
    """A job queue that gets each message of a topic. `Topic.subscription` makes one."""

    def replay(self, since: Position, timeout_ms: Duration = REPLAY_MS) -> int:
        """Delivers all messages from this position on again, and returns how many. Fails with `MessagesDeleted` if some are gone.

        It pauses the subscription, and waits at most `timeout_ms` for its running jobs. It ends that pause also after an exception.
        """
        replay = Replay(self._operations, since, timeout_ms)
        try:
            return block(replay.run())
        finally:
            block(replay.resume())


class Job(BaseJob, Generic[P, R]):
    """A function that workers run. Calling it runs it here."""

    def __call__(self, *positional: P.args, **named: P.kwargs) -> R:
        return cast(R, self._run_here(positional, named))

    def options(self, **options: Unpack[PublishOptions]) -> Job[P, R]:
        """The same job, enqueued with these options."""
        return self._with(options)

    def enqueue(self, *positional: P.args, **named: P.kwargs) -> Enqueued[R]:
        """Returns when the job is on the broker's disk."""
        return Enqueued(self._queue, self._queue.publish(self._line(positional, named)))

    def call(self, /, *positional: P.args, **named: P.kwargs) -> Call:
        """The job with these arguments, as the last step or a member of a group."""
        return self._call(positional, named)

    @overload
    def enqueue_all(self, calls: Iterable[Mapping[str, object]]) -> list[Enqueued[R]]: ...
    @overload
    def enqueue_all(self, calls: Calls, *, then: Call, group: str | None = None, atomic: bool = False) -> Enqueued[Any]: ...
    def enqueue_all(self, calls: Calls, *, then: Call | None = None, group: str | None = None, atomic: bool = False) -> Any:
        """Enqueues one job for each mapping of arguments, as `Queue.publish_all` does.

        With `then` they are a group, and it returns that last step, which runs when all are done. A repeat with the same name as
        `group` stores only what is missing. A job's retry keeps its complete group, and replaces an incomplete one whose items differ.
        With `atomic` no member starts until all are stored, so none runs twice then.
        """
        sent = self._queue.send_blocking(*self._bulk(calls, then, group, atomic))
        return Enqueued(self._queue, sent) if then else [Enqueued(self._queue, one) for one in sent]


class Enqueued(Generic[R]):
    """A job that is on the broker's disk."""

    def __init__(self, queue: Operations, published: Published) -> None:
        self.id, self.duplicate, self._queue = published.id, published.duplicate, queue

    def result(self, timeout_ms: Duration = 30_000) -> R:
        """As `Queue.result`."""
        return cast(R, block(self._queue.result(self.id, timeout_ms)))

    def cancel(self, *, running: bool = False) -> bool:
        """As `Queue.cancel`."""
        return block(self._queue.cancel(self.id, running))

    def status(self) -> dict[str, Any]:
        """As `Queue.message_status`."""
        return block(self._queue.message_status(self.id))
