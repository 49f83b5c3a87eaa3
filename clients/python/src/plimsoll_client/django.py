"""Enqueues jobs when a transaction of Django commits. A worker looks after Django's connections without this module."""

import contextvars
from collections.abc import Callable
from importlib import import_module
from typing import Any, Generic, ParamSpec

from ._client import Job
from ._follow_ups import publishing_job
from ._groups import Call
from ._jobs import Calls

__all__ = ["OnCommit", "on_commit"]

P = ParamSpec("P")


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
        def after_commit() -> None:
            # Another start would repeat the transaction, or find it done and enqueue nothing.
            if found := publishing_job(self._job._queue.transport.urls):
                found[1].may_start_again = False
            publish(*written)

        context = contextvars.copy_context()
        import_module("django.db.transaction").on_commit(lambda: context.run(after_commit), using=self._using)


def on_commit(job: Job[P, Any], *, using: str | None = None) -> OnCommit[P]:
    """The job, to be enqueued after the commit in the database `using`: never after a rollback, and at once outside a transaction."""
    return OnCommit(job, using)
