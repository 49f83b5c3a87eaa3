"""Enqueues jobs with a transaction of Django. A worker looks after Django's connections without this module."""

import contextvars
import functools
import weakref
from collections.abc import Callable
from importlib import import_module
from typing import Any, Generic, ParamSpec, overload

from ._client import Destination, Job
from ._errors import PlimsollError
from ._follow_ups import is_hurried, publishing_job
from ._groups import Call
from ._io import logger
from ._jobs import BaseJob, Calls
from ._operations import Operations
from ._retry import is_temporary
from ._rows import Rows, Table
from .outbox import JobOutbox, QueueOutbox

__all__ = ["OnCommit", "on_commit", "outbox"]

P = ParamSpec("P")


class DjangoTable(Table):
    def __init__(self, using: str | None) -> None:
        # Django has a connection for each thread, and this stands for the caller's.
        proxy = import_module("django.utils.connection").ConnectionProxy
        super().__init__(proxy(import_module("django.db").connections, using or "default"))

    def insert(self, rows: Rows) -> None:
        if Table.fake:
            self._connection.on_commit(functools.partial(Table.fake, rows))
        elif self._connection.vendor == "postgresql":
            super().insert(rows)
        else:
            raise import_module("django.db").NotSupportedError("the outbox needs PostgreSQL, or in a test the FakeBroker")


@overload
def outbox(target: Job[P, Any], *, using: str | None = None) -> JobOutbox[P, None]: ...
@overload
def outbox(target: Destination, *, using: str | None = None) -> QueueOutbox[None]: ...
def outbox(target: Job[P, Any] | Destination, *, using: str | None = None) -> Any:
    """The job, queue or topic, writing to the outbox of the database `using`. Its messages commit with the transaction's other rows."""
    return JobOutbox(target, DjangoTable(using)) if isinstance(target, BaseJob) else QueueOutbox(target, DjangoTable(using))


class Deferred:
    """A publish as a callback of a commit. An error would make Django drop the later callbacks, and a wait would hold them up.

    So each makes a single try. The transaction's last one then waits for those that were refused, and raises the first error.
    """

    def __init__(self, queue: Operations, publish: Callable[[], object]) -> None:
        self._queue, self._publish, self._context = queue, publish, contextvars.copy_context()
        self._unsent: list[Deferred] = []
        self.following: Callable[[], Deferred | None] = lambda: None
        """A weak reference, because Django tells nobody when it drops the callbacks of a savepoint."""

    def __call__(self) -> None:
        following, unsent, self._unsent = self.following(), self._unsent, []
        is_alone, is_behind = not following and not unsent, any(one._queue.name == self._queue.name for one in unsent)
        if is_alone or is_behind or self._try(once=True):
            unsent.append(self)
        if following:
            following._unsent = unsent
            return
        errors: list[Exception] = []
        for one in unsent:
            if error := one._try(once=any(map(_ends_a_wait, errors))):
                if errors:
                    logger().error("a further job of the transaction is not enqueued in %s", one._queue.name, exc_info=error)
                errors.append(error)
        if errors:
            raise errors[0]

    def _try(self, once: bool) -> Exception | None:
        def publish() -> None:
            # Another start would repeat the transaction, or find it done and enqueue nothing.
            if found := publishing_job(self._queue.transport.urls):
                found[1].may_start_again = False
            is_hurried.set(once)
            self._publish()

        try:
            self._context.copy().run(publish)
        except Exception as error:
            return error
        return None


def _ends_a_wait(error: Exception) -> bool:
    """The jobs of a transaction share one wait. A job that can never be stored has not used it."""
    return not isinstance(error, PlimsollError) or is_temporary(error)


class OnCommit(Generic[P]):
    """Takes the arguments and the context as they are now, so a wrong call fails inside the transaction."""

    def __init__(self, job: Job[P, Any], using: str | None) -> None:
        if not isinstance(job, Job):
            raise TypeError("on_commit needs a job of Client, because Django's transactions are not async")
        self._job, self._using = job, using

    def enqueue(self, /, *positional: P.args, **named: P.kwargs) -> None:
        self._defer(self._job._queue.publish, self._job._line(positional, named))

    def enqueue_all(self, calls: Calls, *, then: Call | None = None, group: str | None = None, atomic: bool = False) -> None:
        self._defer(self._job._queue.send_blocking, *self._job._bulk(calls, then, group, atomic, after_commit=True))

    def _defer(self, publish: Callable[..., object], *written: object) -> None:
        connection = import_module("django.db.transaction").get_connection(self._using)
        deferred = Deferred(self._job._queue, functools.partial(publish, *written))
        if earlier := next((entry[1] for entry in reversed(connection.run_on_commit) if isinstance(entry[1], Deferred)), None):
            earlier.following = weakref.ref(deferred)
        connection.on_commit(deferred)


def on_commit(job: Job[P, Any], *, using: str | None = None) -> OnCommit[P]:
    """The job, to be enqueued after the commit in the database `using`: never after a rollback, and at once outside a transaction."""
    return OnCommit(job, using)
