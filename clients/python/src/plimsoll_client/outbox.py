"""Enqueues inside the caller's own transaction in PostgreSQL. `plimsoll relay` moves what is committed to the broker."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from ._async_client import AsyncDestination, AsyncJob
from ._client import Destination, Job
from ._groups import Call, Group
from ._hooks import publish_through, publish_through_async
from ._jobs import BaseJob, Calls
from ._operations import Operations
from ._options import Line, Payload, PublishOptions, write_json_line, write_line, write_lines
from ._rows import Row, Rows, Table, plain_rows

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["JobOutbox", "QueueOutbox", "outbox"]

P = ParamSpec("P")
Done = TypeVar("Done", covariant=True)


class AsyncConnection(Protocol):
    @property
    def execute(self) -> Callable[..., Awaitable[object]]: ...


class BaseOutbox(Generic[Done]):
    """Its calls never commit, and never contact the broker. Await them if the connection is async."""

    def __init__(self, queue: Operations, table: Table) -> None:
        if queue._client._is_async and not table.is_async:
            raise TypeError("the outbox needs an async connection for AsyncClient, because that has async hooks")
        self._queue, self._table = queue, table

    def _store(self, lines: Sequence[Line], make_rows: Callable[[Sequence[Line]], list[Row]] = plain_rows, **settings: bool) -> Done:
        queue, table, hooks = self._queue, self._table, self._queue._client.around_enqueue

        def rows(changed: Sequence[Line]) -> Rows:
            return Rows(queue.name, queue.declaration(settings) or None, make_rows(changed))

        if not table.is_async:
            return cast(Done, publish_through(hooks, queue.name, lines, lambda changed: table.insert(rows(changed))))
        if queue._client._is_async:
            return cast(Done, publish_through_async(hooks, queue.name, lines, lambda changed: table.insert_async(rows(changed))))
        # A plain hook cannot wait for the insert, so it ends before that.
        return cast(Done, table.insert_async(publish_through(hooks, queue.name, lines, rows)))


class JobOutbox(BaseOutbox[Done], Generic[P, Done]):
    """Has the calls of a job that enqueue. They return nothing, because a job gets its id from the broker."""

    def __init__(self, job: BaseJob, table: Table) -> None:
        super().__init__(job._queue, table)
        self._job = job

    def enqueue(self, /, *positional: P.args, **named: P.kwargs) -> Done:
        return self._store([self._job._line(positional, named)])

    def enqueue_all(self, calls: Calls, *, then: Call | None = None, group: str | None = None, atomic: bool = False) -> Done:
        if not isinstance(items := self._job._items(calls, then, group, atomic), Call):
            return self._store(items)
        whole = Group(self._queue, items, group, atomic)
        return self._store(whole.lines, whole.rows, groups=True)


class QueueOutbox(BaseOutbox[Done]):
    """Has the calls of a queue or topic that publish. They return nothing."""

    def __init__(self, queue: Destination | AsyncDestination, table: Table) -> None:
        super().__init__(queue._operations, table)
        self._registry = getattr(queue, "_registry", None)

    def publish(self, payload: Payload, **options: Unpack[PublishOptions]) -> Done:
        return self._store([write_line(payload, options)])

    def publish_json(self, value: object, **options: Unpack[PublishOptions]) -> Done:
        return self._store([write_json_line(value, options)])

    def publish_all(self, messages: Iterable[Payload | tuple[Payload, PublishOptions]], **options: Unpack[PublishOptions]) -> Done:
        return self._store(write_lines(messages, options))

    def enqueue(
        self, name: str, arguments: Mapping[str, Any] | None = None, *, unique: bool = False, **options: Unpack[PublishOptions]
    ) -> Done:
        """For a job whose code this program does not have."""
        if not self._registry:
            raise TypeError("only a topic or a queue from job_queue() has named jobs")
        return self._store([self._registry.write(name, arguments, options, unique)])


@overload
def outbox(  # type: ignore[overload-overlap]
    target: Job[P, Any] | AsyncJob[P, Any, Any], connection: AsyncConnection
) -> JobOutbox[P, Awaitable[None]]: ...
@overload
def outbox(  # type: ignore[overload-overlap]
    target: Destination | AsyncDestination, connection: AsyncConnection
) -> QueueOutbox[Awaitable[None]]: ...
@overload
def outbox(target: Job[P, Any], connection: object) -> JobOutbox[P, None]: ...
@overload
def outbox(target: Destination, connection: object) -> QueueOutbox[None]: ...
def outbox(target: BaseJob | Destination | AsyncDestination, connection: object) -> Any:
    """The job, queue or topic, writing through a connection or cursor of psycopg, or a connection or session of SQLAlchemy."""
    table = Table(connection)
    return JobOutbox(target, table) if isinstance(target, BaseJob) else QueueOutbox(target, table)
