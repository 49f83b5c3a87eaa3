"""The hooks that treat a job as Django treats a request. A worker uses them if the program has set Django up."""

import sys
from contextlib import suppress
from importlib import import_module
from typing import Any

from ._hooks import Next
from ._message import Message


def is_in_use() -> bool:
    # Another thread may be in the middle of importing it.
    return "django.db" in sys.modules and hasattr(sys.modules["django.db"], "connections") and _is_configured()


def _is_configured() -> bool:
    return bool(sys.modules["django.conf"].settings.configured)


def is_in_transaction() -> bool:
    return is_in_use() and any(connection.in_atomic_block for connection in _db().connections.all())


def around_job(_message: Message, next: Next) -> object:
    _clean_up()
    try:
        result = next()
    finally:
        was_open = _roll_back()
        _clean_up()
    if was_open:
        raise RuntimeError("the job left an atomic block open, so its transaction was rolled back")
    return result


async def around_async_job(_message: Message, next: Next) -> object:
    """Its queries get a thread, and so connections, of their own."""
    sync = import_module("asgiref.sync")
    async with sync.ThreadSensitiveContext():
        try:
            return await next()
        finally:
            await sync.sync_to_async(_clean_up)(closes_all=True)


def _db() -> Any:
    return sys.modules["django.db"]


def _roll_back() -> bool:
    """Returns whether an atomic block was open. Django never reopens a connection that is closed inside one."""
    unfinished = [connection for connection in _db().connections.all() if connection.in_atomic_block]
    for connection in unfinished:
        for _ in range(len(connection.savepoint_ids) + 1):
            if connection.in_atomic_block:
                with suppress(_db().Error):
                    import_module("django.db.transaction").atomic(connection.alias).__exit__(RuntimeError, None, None)
    return bool(unfinished)


def _clean_up(closes_all: bool = False) -> None:
    db = _db()
    db.reset_queries()
    # A connection that cannot be closed is dropped anyway, and must not fail a job that is done.
    with suppress(db.Error):
        (db.connections.close_all if closes_all else db.close_old_connections)()
