"""A backend for `django.tasks` of Django 6, or before that for the package django-tasks."""

import functools
import math
import re
import threading
import traceback
from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from ._client import Client, JobQueue
from ._errors import PlimsollError
from ._failure import text_of
from ._handler import succeeded
from ._io import write_warning
from ._jobs import HEADER
from ._message import Event, current_message, read_message
from ._process import PerProcess
from ._waits import block

__all__ = ["Backend"]

_PACKAGE = "django.tasks" if find_spec("django.tasks") else "django_tasks"
_base, _exceptions, _signals = (import_module(f"{_PACKAGE}.{name}") for name in ("base", "exceptions", "signals"))
_BaseBackend: Any = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
_normalize = import_module("django.utils.json" if _PACKAGE == "django.tasks" else "django_tasks.utils").normalize_json
_settings, _timezone = import_module("django.conf").settings, import_module("django.utils.timezone")
_import_string = import_module("django.utils.module_loading").import_string

# In a traceback, the class follows the last frame.
_RAISED = re.compile(r"^  File .*\n(?:  .*\n)*([\w.]+)(?::|$)", re.MULTILINE)

# Django makes a backend for each thread, and they all share these.
_tasks: dict[str, Any] = {}
_queues: dict[tuple[str, str, str], JobQueue] = {}
_registering = PerProcess(lambda: threading.RLock())


class Backend(_BaseBackend):  # type: ignore[misc]
    """Its OPTIONS are `client`, the dotted path of a Client; `timeout_ms` for each task; and the arguments of `job_queue`."""

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def validate_task(self, task: Any) -> None:
        """Django calls this when a task is defined. So a worker runs only what it has imported, whatever a message names."""
        super().validate_task(task)
        _tasks.setdefault(task.module_path, task)
        for name in self.queues or [task.queue_name]:
            self.job_queue(name)

    def job_queue(self, name: str = "default") -> JobQueue:
        """The queue with the tasks as its jobs, for schedules and for a test's worker."""
        options, key = dict(self.options), (self.alias, repr(self.options), name)
        path, timeout_ms = options.pop("client", None), options.pop("timeout_ms", None)
        if key not in _queues:
            if not isinstance(client := _import_string(path) if path else Client(), Client):
                raise TypeError("the option client must name a Client")
            _queues.setdefault(key, client.job_queue(name, **options))
        queue = _queues[key]
        with _registering.get():
            for job in _tasks.keys() - queue._registry._routes.keys():
                queue.job(name=job, timeout_ms=timeout_ms)(functools.partial(self._run, _tasks[job]))
        return queue

    def enqueue(self, task: Any, args: Sequence[object], kwargs: Mapping[str, object]) -> Any:
        self.validate_task(task)
        call = _normalize({"args": args, "kwargs": kwargs})
        # From -100 to 100. Only 0 becomes the broker's default.
        priority = 4 + (math.ceil(task.priority / 20) if task.priority > 0 else math.floor(task.priority / 25))
        at = task.run_after and task.run_after.astimezone()
        sent = self.job_queue(task.queue_name).enqueue(task.module_path, call, priority=priority, at=at)
        result = self._result(task, f"{sent.id}:{task.queue_name}", "READY", {**call, "enqueued_ms": _now_ms()})
        _signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        id, _, name = str(result_id).partition(":")
        if re.fullmatch("[1-9][0-9]{0,18}", id) and name in (self.queues or {name} - {"", ".", ".."}):
            # A message may finish between two requests.
            for _try in range(2):
                try:
                    if result := self._look_up(self.job_queue(name), id):
                        return result
                except PlimsollError as error:
                    if error.status not in (404, 410):
                        raise
        raise _exceptions.TaskResultDoesNotExist(result_id)

    def _look_up(self, queue: JobQueue, id: str) -> Any:
        outcome = block(queue._operations.ask("GET", f"/messages/{id}/result", None, "how"))
        if outcome["how"] == "acked":
            status, facts = "SUCCESSFUL", outcome.get("result")
        else:
            status = "FAILED" if outcome["how"] else "RUNNING" if outcome["state"] == "in_flight" else "READY"
            message = read_message(block(queue._operations.ask("GET", f"/messages/{id}", None, "id")), queue.name, Event())
            path = message.headers.get(HEADER)
            facts = {**message.json(), "task": path, "enqueued_ms": message.published_ms} if path in _tasks else None
        if not isinstance(facts, dict) or facts.get("task") not in _tasks:
            return None
        task = _tasks[facts["task"]].using(queue_name=queue.name, backend=self.alias)
        result = self._result(task, f"{id}:{queue.name}", status, {**facts, **outcome})
        if status != "SUCCESSFUL" and (trace := queue.trace(id) or outcome.get("error") or outcome.get("reason")):
            raised = ["Exception", *_RAISED.findall(trace)][-1]
            result.errors.append(_base.TaskError(exception_class_path=raised if "." in raised else f"builtins.{raised}", traceback=trace))
        return result

    def _run(self, task: Any, args: Any = (), kwargs: Any = None) -> dict[str, Any]:
        message, kwargs = current_message(), kwargs or {}
        # The broker forgets a finished message, so its result has all that `get_result` needs.
        facts = {"task": task.module_path, "enqueued_ms": message.published_ms, "started_ms": _now_ms()}
        call = {"args": args, "kwargs": kwargs}

        def state(status: str, **more: object) -> Any:
            return self._result(task, f"{message.id}:{message.queue}", status, {**facts, **call, "attempts": message.attempts, **more})

        running = state("RUNNING")
        _signals.task_started.send(type(self), task_result=running)
        try:
            value = task.call(*([_base.TaskContext(task_result=running)] if task.takes_context else []), *args, **kwargs)
        except Exception as error:
            failed, path = state("FAILED", at_ms=_now_ms()), f"{type(error).__module__}.{type(error).__qualname__}"
            failed.errors.append(_base.TaskError(exception_class_path=path, traceback=traceback.format_exc()))
            _signals.task_finished.send_robust(type(self), task_result=failed)
            raise
        _signals.task_finished.send_robust(type(self), task_result=state("SUCCESSFUL", at_ms=_now_ms(), value=value))
        try:
            whole = {**facts, "value": _normalize(value)}
            if (reason := succeeded(whole).unfit_result) is None:
                return {**whole, **call} if succeeded({**whole, **call}).result else whole
        except Exception as error:
            reason = text_of(error)
        # It raises if the value is work that has not been done.
        succeeded(value)
        write_warning(f"the result of message {message.id} cannot be kept: {reason}")
        return facts

    def _result(self, task: Any, id: str, status: str, facts: Mapping[str, Any]) -> Any:
        attempts, started = facts.get("attempts", 0), _time(facts.get("started_ms"))
        result = _base.TaskResult(
            task=task,
            id=id,
            status=_base.TaskResultStatus[status],
            enqueued_at=_time(facts.get("enqueued_ms")),
            started_at=started,
            last_attempted_at=started,
            finished_at=_time(facts.get("at_ms")),
            args=facts.get("args", []),
            kwargs=facts.get("kwargs", {}),
            backend=self.alias,
            errors=[],
            # Django counts the attempts by this list. The broker knows only the last name.
            worker_ids=[""] * (attempts - 1) + [facts.get("consumer") or ""] * bool(attempts),
        )
        object.__setattr__(result, "_return_value", facts.get("value"))
        return result


def _now_ms() -> int:
    return int(_timezone.now().timestamp() * 1_000)


def _time(ms: int | None) -> datetime | None:
    return None if ms is None else datetime.fromtimestamp(ms / 1_000, timezone.utc if _settings.USE_TZ else None)
