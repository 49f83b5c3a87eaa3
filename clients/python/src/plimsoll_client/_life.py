"""The hooks for a worker's start and stop, and for a job's final failure."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from ._handler import Route, awaited
from ._io import logger
from ._message import Message
from ._operations import BaseClient
from ._surround import with_hooks

FAILURE_TIMEOUT_MS = 30_000


def _listed(clients: Iterable[BaseClient], name: str) -> list[Callable[[], Any]]:
    """Several queues may share a client."""
    return [hook for client in dict.fromkeys(clients) for hook in getattr(client, name)]


@contextmanager
def _logging_errors(name: str) -> Iterator[None]:
    try:
        yield
    except Exception:
        logger().exception("a hook of %s failed", name)


@contextmanager
def worker_hooks(clients: list[BaseClient], finish: Callable[[Any], object] = lambda _: None) -> Iterator[None]:
    """`finish` runs what an async hook returns."""
    for hook in _listed(clients, "on_worker_start"):
        finish(hook())
    try:
        yield
    finally:
        for hook in _listed(clients, "on_worker_stop"):
            with _logging_errors("on_worker_stop"):
                finish(hook())


@asynccontextmanager
async def async_worker_hooks(clients: list[BaseClient]) -> AsyncIterator[None]:
    for hook in _listed(clients, "on_worker_start"):
        await awaited(hook())
    try:
        yield
    finally:
        for hook in _listed(clients, "on_worker_stop"):
            with _logging_errors("on_worker_stop"):
                await awaited(hook())


def failure_route(job: Route, client: BaseClient, error: str) -> Route:
    """Runs in place of the job. The hooks of `around_job` are left out, because they would count it as an attempt."""
    hooks = [*filter(None, [job.on_final_failure]), *client.on_final_failure]

    def call(message: Message) -> None:
        for hook in hooks:
            with _logging_errors("on_final_failure"):
                hook(message, error)

    async def call_async(message: Message) -> None:
        for hook in hooks:
            with _logging_errors("on_final_failure"):
                await awaited(hook(message, error))

    return with_hooks(Route(call_async if client._is_async else call, client._is_async, FAILURE_TIMEOUT_MS), client, ())
