"""Schedules: messages that the broker publishes by a cron expression, or at an interval."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Literal, Protocol, TypedDict, cast
from urllib.parse import quote, urlencode

from ._errors import PlimsollError
from ._operations import Operations
from ._options import Line, PublishOptions, refuse_unknown
from ._process import now_ms
from ._retry import Retry
from ._transport import Request
from ._values import Duration, encode_request, request_fields

TIMES = ("cron", "time_zone", "every_ms", "missed", "skip_if_unfinished")


class ScheduleOptions(TypedDict, total=False):
    cron: str | None
    """Five fields, or six with the second in front. Give this or `every_ms`."""
    time_zone: str | None
    """The zone of `cron`, such as Europe/Berlin; UTC by default."""
    every_ms: Duration | None
    missed: Literal["latest", "all", "skip"]
    """Which due times are published of those that are more than a minute late."""
    skip_if_unfinished: bool
    """Skips a due time while the last message is ready, delayed or in flight."""
    headers: Mapping[str, str] | None
    content_type: str | None
    correlation_id: str | None
    priority: int | None
    ttl_ms: Duration | None
    fairness_key: str | None


class Named(Protocol):
    """A job itself."""

    name: str


class _ScheduledName(TypedDict):
    job: str | Named


class ScheduledJob(_ScheduledName, ScheduleOptions, total=False):
    """The arguments of `schedule_job`, for `sync_schedules`."""

    arguments: Mapping[str, Any] | None


def message_options(options: ScheduleOptions) -> PublishOptions:
    refuse_unknown(options, ScheduleOptions.__optional_keys__)
    return cast(PublishOptions, {name: value for name, value in options.items() if name not in TIMES})


def _path(queue: Operations, name: str | None = None) -> str:
    if name in ("", ".", ".."):
        raise ValueError('the name of a schedule must not be empty, "." or ".."')
    return f"{queue.path}/schedules" + ("" if name is None else f"/{quote(name, safe='')}")


async def put(queue: Operations, name: str, line: Line, options: ScheduleOptions) -> dict[str, Any]:
    message = json.loads(line.data)
    del message["idempotency_key"]
    times = request_fields({field: options.get(field) for field in TIMES})
    request = Request(_path(queue, name), encode_request({**times, "message": message}), "name", "PUT")
    if line.is_unique:
        await queue.require_unique_key()
    try:
        shown = await queue.send(request)
    except PlimsollError as error:
        if error.code != "QUEUE_NOT_FOUND" or not queue._defaults:
            raise
        await queue.create_if_missing()
        shown = await queue.send(request)
    await queue.compare_once()
    return shown


@contextmanager
def naming(name: str) -> Iterator[None]:
    """Lets an error say which of many schedules it is about."""
    try:
        yield
    except PlimsollError as error:
        error.message = error.message if error.message.startswith(f"schedule {name!r}") else f"schedule {name!r}: {error.message}"
        raise
    except (TypeError, ValueError) as error:
        raise (TypeError if isinstance(error, TypeError) else ValueError)(f"schedule {name!r}: {error}") from error


async def sync(queue: Operations, wanted: Mapping[str, tuple[Line, ScheduleOptions]]) -> list[str]:
    """It deletes last, so a failure leaves no job without its schedule."""
    await queue.create_if_missing()
    for name, (line, options) in wanted.items():
        with naming(name):
            await put(queue, name, line, options)
    return [name for shown in await list_all(queue) if (name := shown["name"]) not in wanted and await delete(queue, name)]


async def ask(queue: Operations, method: str, name: str, below: str) -> dict[str, Any]:
    return await queue.send(Request(_path(queue, name) + below, b"", "name", method))


async def list_all(queue: Operations) -> list[dict[str, Any]]:
    found, after = [], None
    while True:
        query = urlencode(request_fields({"limit": 1_000, "after": after}))
        page = await queue.send(Request(f"{_path(queue)}?{query}", b"", "schedules", "GET"))
        found += page["schedules"]
        if not (after := page["next"]):
            return found


async def run(queue: Operations, name: str) -> str:
    # A second try could publish a second message.
    timeout_ms, outage_ms = queue._patience("other")
    retry = Retry(timeout_ms, now_ms(), repeatable=False, outage_ms=outage_ms)
    return str((await queue.transport.send(Request(f"{_path(queue, name)}/run", b"", "id"), retry)).fields["id"])


async def delete(queue: Operations, name: str) -> bool:
    try:
        await ask(queue, "DELETE", name, "")
    except PlimsollError as error:
        if error.code != "SCHEDULE_NOT_FOUND":
            raise
        return error.outcome_unknown
    return True
