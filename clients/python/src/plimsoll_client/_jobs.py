"""Named jobs: a function's arguments travel as a JSON object, and its name in the header `job`."""

import copy
import dataclasses
import functools
import hashlib
import inspect
import json
import math
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any, ClassVar, TypedDict, TypeVar, cast

from ._arguments import Fields, signature_of
from ._consumer import Plan
from ._cron import Named, ScheduledJob, ScheduleOptions, message_options, naming
from ._errors import Reject
from ._groups import Call, FanOut
from ._handler import Route, UnknownJob, check_handler
from ._hooks import FailureHook, check_hooks
from ._io import write_warning
from ._message import Message, handled, standing_in
from ._operations import Operations
from ._options import UNIQUE_PART, Line, PublishOptions, WorkerOptions, refuse_shared_key, refuse_unknown, write_json_line
from ._repeats import Bulk
from ._throttle import Throttle
from ._values import Duration, time_limit, to_json
from ._worker import handler_timeout, make_plan

HEADER = "job"
TYPED_HEADER = "plimsoll-typed"
TELL_JOBS_APART = (UNIQUE_PART, {"header": HEADER}, {"header": "plimsoll-schedule"})
DEFAULTS = {"retry_delay_ms": 10_000, "result_retention_ms": 3_600_000}
# Checking a call is slow, so a job remembers so many ways to call it.
SHAPES_MAX = 64
# The broker's limit.
RETRY_DELAY_MAX_MS = 1_296_000_000

J = TypeVar("J", bound="BaseJob")
H = TypeVar("H", bound=Callable[[Message], object])
Calls = Iterable[Mapping[str, object] | Call]
Send = Callable[[Sequence[Line]], Coroutine[Any, Any, Any]]


class FailureOptions(TypedDict, total=False):
    max_attempts: int | None
    """If it is higher than the queue's, the worker does not start."""
    retry_delay_ms: Duration | None
    """The delay before the first retry, in place of the queue's. It doubles with each attempt, up to an hour."""
    on_final_failure: FailureHook | None
    """Gets the message and the error's text when the job is not retried again."""


def _digest(name: str, arguments: dict[str, Any]) -> str:
    """The same in the client for Node."""
    text = json.dumps([name, json.loads(to_json(arguments))], ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:32]


class Registry:
    """The jobs of one queue."""

    found: ClassVar[list["Registry"] | None] = None
    """While the worker command imports modules: the queues that get jobs."""

    def __init__(self, queue: Operations, throttles: Sequence[Throttle] = ()) -> None:
        self.queue = queue
        self._throttles = throttles
        self._routes: dict[str | None, Route] = {}
        self._fields: dict[str, Fields] = {}
        self._unique: set[str] = set()

    def add(
        self,
        name: str,
        function: Callable[..., object],
        timeout: Duration | None,
        unique: bool,
        partial_groups: bool,
        options: FailureOptions,
    ) -> None:
        route, fields = self._route(name, function, timeout, options), Fields(function)
        if unique:
            self._ask_for_unique_key()
            self._unique.add(name)
        self._fields[name] = fields
        call = functools.partial(_call_async if route.is_async else _call, function, fields)
        self._register(name, route._replace(call=call, partial_groups=partial_groups))
        key = self.queue.settings.get("unique_key")
        if len(self._fields) == 2 and key and not any(part in key for part in TELL_JOBS_APART):
            write_warning(f"the unique_key of queue {self.queue.name!r} lacks the header {HEADER!r}, so one job can be a repeat of another")

    def add_handler(self, handler: H, timeout: Duration | None, options: FailureOptions) -> H:
        self._register(None, self._route(None, handler, timeout, options))
        return handler

    def _route(self, name: str | None, function: Callable[..., object], timeout: Duration | None, options: FailureOptions) -> Route:
        if name in self._routes:
            raise ValueError(f"queue {self.queue.name!r} already has " + ("a handler" if name is None else f"a job {name!r}"))
        refuse_unknown(options, FailureOptions.__optional_keys__)
        is_async = self.queue._client._is_async
        attempts, delay, hook = options.get("max_attempts"), options.get("retry_delay_ms"), options.get("on_final_failure")
        if attempts is not None and not (isinstance(attempts, int) and attempts >= 1):
            raise ValueError("max_attempts of a job must be a whole number, and at least 1")
        delay_ms = None if delay is None else math.ceil(min(time_limit(delay, "retry_delay_ms"), RETRY_DELAY_MAX_MS))
        check_hooks([] if hook is None else [hook], is_async)
        return Route(function, check_handler(function, is_async), handler_timeout(timeout), False, attempts, delay_ms, hook)

    def _register(self, name: str | None, route: Route) -> None:
        if Registry.found is not None and self not in Registry.found:
            Registry.found.append(self)
        self._routes[name] = route

    def _ask_for_unique_key(self) -> None:
        if self.queue.kind != "queue":
            raise ValueError(f"a {self.queue.kind} cannot have unique jobs")
        if UNIQUE_PART not in self.queue.settings.setdefault("unique_key", [UNIQUE_PART]):
            raise ValueError(f"queue {self.queue.name!r} has a unique_key of its own, so its jobs cannot be unique by their arguments")

    def write(self, name: str, arguments: Mapping[str, Any] | None, options: PublishOptions, unique: bool = False) -> Line:
        arguments, headers = dict(arguments or {}), {**(options.get("headers") or {}), HEADER: name}
        if fields := self._fields.get(name):
            arguments, headers[TYPED_HEADER] = fields.write(arguments)
            if not headers[TYPED_HEADER]:
                del headers[TYPED_HEADER]
        # A job may pass its own headers on to the next one.
        headers.pop(UNIQUE_PART["header"], None)
        if unique := unique or name in self._unique:
            self._ask_for_unique_key()
            headers[UNIQUE_PART["header"]] = _digest(name, arguments)
        line = write_json_line(arguments, {**options, "headers": headers})
        return line._replace(is_unique=True) if unique else line

    def write_scheduled(self, job: str | Named | None, arguments: Mapping[str, Any] | None, options: ScheduleOptions) -> Line:
        if isinstance(job, str):
            return self.write(job, arguments, message_options(options))
        if not isinstance(job, BaseJob):
            raise TypeError("a schedule needs a job, or its name")
        if job._queue.name != self.queue.name:
            raise ValueError(f"job {job.name!r} belongs to queue {job._queue.name!r}, not to {self.queue.name!r}")
        return job._with(message_options(cast(ScheduleOptions, {**job._options, **options})))._line((), arguments or {})

    def write_schedules(self, schedules: Mapping[str, ScheduledJob]) -> dict[str, tuple[Line, ScheduleOptions]]:
        if not isinstance(schedules, Mapping):
            raise TypeError("the schedules must be a mapping, with their names as keys")
        written = {}
        for name, schedule in schedules.items():
            with naming(name):
                if not isinstance(schedule, Mapping):
                    raise TypeError("a schedule must be a mapping")
                options = cast(ScheduleOptions, {option: value for option, value in schedule.items() if option not in ("job", "arguments")})
                written[name] = self.write_scheduled(schedule.get("job"), schedule.get("arguments"), options), options
        return written

    def plan(self, options: WorkerOptions) -> Plan:
        if not self._routes:
            raise ValueError(f"queue {self.queue.name!r} has no jobs; import the module that defines them first")
        timeout_ms = handler_timeout(options.get("timeout_ms"))

        def route(message: Message) -> Route:
            found = self._routes.get(message.headers.get(HEADER)) or Route(_unknown, False, None, partial_groups=True)
            return found if found.timeout_ms or not timeout_ms else found._replace(timeout_ms=timeout_ms)

        options = {**options, "throttles": [*self._throttles, *options.get("throttles", ())]}
        plan = make_plan(self.queue, route, options, self.queue.settings.get("retry_delay_ms", DEFAULTS["retry_delay_ms"]))
        self.queue._client._outage.is_enabled = True
        return dataclasses.replace(plan, jobs=self._routes)


def plans(registries: Sequence[Registry], options: WorkerOptions) -> list[Plan]:
    if not registries or len({registry.queue.name for registry in registries}) < len(registries):
        raise ValueError("a worker needs one or more job queues, each of them once")
    return [registry.plan(options) for registry in registries]


def _arguments(fields: Fields, message: Message) -> dict[str, Any]:
    try:
        arguments = message.json()
    except ValueError as error:
        raise Reject("the payload of a job must be JSON") from error
    if not isinstance(arguments, dict | None):
        raise Reject("the payload of a Python job must be a JSON object with its arguments")
    return fields.read(arguments or {})


def _call(function: Callable[..., object], fields: Fields, message: Message) -> object:
    try:
        return function(**_arguments(fields, message))
    except SystemExit as error:
        raise RuntimeError("the job called exit") from error


async def _call_async(function: Callable[..., Any], fields: Fields, message: Message) -> object:
    try:
        return await function(**_arguments(fields, message))
    except SystemExit as error:
        raise RuntimeError("the job called exit") from error


def _unknown(message: Message) -> None:
    raise UnknownJob(f"this worker has no job {message.headers.get(HEADER)!r}")


class BaseJob:
    def __init__(self, registry: Registry, function: Callable[..., Any], name: str | None) -> None:
        self.__doc__, self.__wrapped__ = function.__doc__, function
        self.name: str = name or function.__name__
        self._queue, self._function, self._signature = registry.queue, function, signature_of(function)
        self._write = registry.write
        self._valid_calls: set[tuple[object, ...]] = set()
        self._options: PublishOptions = {}
        parameters = self._signature.parameters.values()
        if any(parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL) for parameter in parameters):
            raise TypeError("every parameter of a job needs a name, so it cannot have *args or /")

    def _with(self: J, options: PublishOptions) -> J:
        changed = copy.copy(self)
        changed._options = {**self._options, **options}
        return changed

    def _run_here(self, positional: Sequence[object], named: Mapping[str, object]) -> object:
        async def awaiting() -> object:
            with standing_in(message):
                return await self._function(*positional, **named)

        message = Message("0", b"{}", headers={HEADER: self.name}, queue=self._queue.name)
        with standing_in(message):
            return awaiting() if inspect.iscoroutinefunction(self._function) else self._function(*positional, **named)

    def _line(self, positional: Sequence[object], named: Mapping[str, object]) -> Line:
        # A wrong call fails here, and not later in a worker.
        if (shape := (len(positional), *named)) not in self._valid_calls:
            self._signature.bind(*positional, **named)
            if len(self._valid_calls) < SHAPES_MAX:
                self._valid_calls.add(shape)
        return self._write(self.name, {**dict(zip(self._signature.parameters, positional, strict=False)), **named}, self._options)

    def _call(self, positional: Sequence[object], named: Mapping[str, object]) -> Call:
        return Call(self._queue.name, self._line(positional, named))

    def _bulk(
        self, calls: Calls, then: Call | None, group: str | None, atomic: bool, after_commit: bool = False
    ) -> tuple[Send, list[Line]]:
        """What `enqueue_all` publishes, and how. That gives the last step if there is one, or else a list."""
        if isinstance(items := self._items(calls, then, group, atomic), Call):
            fan_out = FanOut(self._queue, self.name, items, group, atomic, after_commit)
            return fan_out.send, fan_out.lines
        parent = handled.get(None)
        return Bulk(self._queue, parent, items).send if parent and items else self._queue.send_all, items

    def _items(self, calls: Calls, then: Call | None, group: str | None, atomic: bool) -> Call | list[Line]:
        """Checks the arguments of `enqueue_all`. A group is its last step, with the members."""
        refuse_shared_key(self._options)
        if then is not None:
            if not isinstance(then, Call):
                raise TypeError("then needs what job.call() returns")
            return then.after(one if isinstance(one, Call) else self._call((), one) for one in calls)
        if group is not None or atomic:
            raise TypeError("a group needs a last step as then")
        lines = []
        for one in calls:
            if isinstance(one, Call):
                raise TypeError("only a group can have calls as items, and it needs a last step as then")
            lines.append(self._line((), one))
        return lines
