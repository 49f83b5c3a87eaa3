"""The rows of the outbox table, and their way into the database of a caller's connection."""

import inspect
import json
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from importlib import import_module
from typing import Any, ClassVar, NamedTuple

from ._options import Line
from ._values import encode_request

# One statement, so that all rows or none are stored also in autocommit mode. The parameters are in SQLAlchemy's style.
INSERT = """
INSERT INTO plimsoll_outbox (queue, settings, message, key, member_of)
SELECT CAST(:queue AS text), CAST(:settings AS text)::json, message::json, coalesce(key::uuid, gen_random_uuid()), member_of::uuid
FROM unnest(CAST(:messages AS text[]), CAST(:keys AS text[]), CAST(:members_of AS text[]))
    WITH ORDINALITY AS given (message, key, member_of, place)
ORDER BY place
"""
PSYCOPG_INSERT = re.sub(r"(?<!:):(\w+)", r"%(\1)s", INSERT)


class Row(NamedTuple):
    message: dict[str, Any]
    key: str | None = None
    """Only for the last step of a group."""
    member_of: str | None = None


class Rows(NamedTuple):
    """Those of one call."""

    queue: str
    settings: dict[str, Any] | None
    """For a queue that the relay is to create."""
    rows: Sequence[Row]


def plain_rows(lines: Iterable[Line]) -> list[Row]:
    rows = []
    for line in lines:
        rows.append(Row(message := json.loads(line.data)))
        if not line.has_own_key:
            del message["idempotency_key"]
    return rows


class Table:
    """The outbox behind a connection or cursor of psycopg, or a connection or session of SQLAlchemy."""

    fake: ClassVar[Callable[[Rows], None] | None] = None
    """Stands for the table and its relay, in tests."""

    def __init__(self, connection: Any) -> None:
        if not hasattr(connection, "execute") and not hasattr(connection, "cursor"):
            raise TypeError(f"the outbox needs the connection, cursor or session of your transaction, not {type(connection).__name__}")
        self._connection = connection
        self.is_async = inspect.iscoroutinefunction(getattr(connection, "execute", None))

    def insert(self, rows: Rows) -> None:
        if Table.fake:
            return Table.fake(rows)
        # The connections of psycopg2 and Django execute only through a cursor.
        with nullcontext(self._connection) if hasattr(self._connection, "execute") else self._connection.cursor() as cursor:
            _execute(cursor, rows)

    async def insert_async(self, rows: Rows) -> None:
        if Table.fake:
            return Table.fake(rows)
        await _execute(self._connection, rows)


def _execute(cursor: Any, given: Rows) -> Any:
    parameters = {
        "queue": given.queue,
        "settings": given.settings and encode_request(given.settings).decode(),
        "messages": [encode_request(row.message).decode() for row in given.rows],
        "keys": [row.key for row in given.rows],
        "members_of": [row.member_of for row in given.rows],
    }
    if hasattr(cursor, "begin_nested"):
        return cursor.execute(import_module("sqlalchemy").text(INSERT), parameters)
    return cursor.execute(PSYCOPG_INSERT, parameters)
