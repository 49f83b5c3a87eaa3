"""What a client does with a queue, as coroutines. The blocking and the asyncio classes only wrap them.

Publishes have a form for each, because hooks run where the caller does.
"""

import os
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal, TypeVar
from urllib.parse import quote, urlencode

from ._allowance import Allowance
from ._batch import ITEMS_MAX, Batcher, IsFinal, Send
from ._credentials import File, authorization, tls_context
from ._errors import PlimsollError, Postponed
from ._follow_ups import PAUSE_MAX_MS, SHOW_MS, FollowUps, RunningJob, is_hurried, lacks_room, publishing_job, within
from ._hooks import EnqueueHook, FailureHook, JobHook, WorkerHook, check_hooks, publish_through, publish_through_async
from ._io import io_loop, wait
from ._lone import LONE_BYTES_MAX, Lone, SentLine
from ._message import Event, Message, Running, handled, read_message
from ._options import UNIQUE_PART, Line, write_settings
from ._outage import OutageLog
from ._process import PerProcess, now_ms
from ._retry import OUTAGE_MS, Patience, Retry, is_outage, is_temporary
from ._transport import Lane, Reply, Request, Transport
from ._urls import parse_urls
from ._values import Duration, encode_request, request_fields, time_limit
from ._waits import block, caller, sleep, warn

# No queue takes a longer body: JSON can double a payload of 32 MiB.
LINE_MAX = 68 << 20
POLL_MS = 5_000
# Each takes a connection. Further callers that wait for a result ask again and again instead.
RESULT_POLLS_MAX = 16
# The broker leaves out these defaults.
OMITTED = {
    "unique_key": [],
    "when_duplicate": "keep",
    "max_in_flight_per_key": 0,
    "concurrency_key": [],
    "max_payload_bytes": 0,
    "max_ready_bytes": 0,
    "dead_letter_dropped": False,
    "groups": False,
}
FIXED = ("data_dir", "ordering_key", "unique_key")
# The one field of a result that stands for a value which could not be kept.
RESULT_ERROR = "plimsoll-result-error"

T = TypeVar("T")
State = Literal["ready", "delayed", "retrying", "in_flight", "dead", "finished"]


class Default(int):
    """A number that the program has not chosen."""


TIMEOUT_MS = Default(30_000)


@dataclass(frozen=True)
class Published:
    """A message that is on the broker's disk."""

    id: str
    duplicate: bool
    """Whether an earlier publish or try with the same key had stored it, or an unfinished message has its unique key."""


class Shared:
    """What the queues of a client share in one process."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.allowance = Allowance()
        self.batchers: dict[tuple[object, object], Batcher] = {}
        """By `_sharers`, and by what they send."""
        self.calls: set[object] = set()
        """The publishing calls in progress."""
        self.lone: Lone | None = None
        self.shows_receipts_until_ms = 0.0
        self.result_polls = 0
        self.compared: dict[str, list[dict[str, Any]]] = {}
        """By queue: the program's settings that were compared with the broker's."""
        self.unique: set[str] = set()
        """Those that have the key for unique jobs."""

    def end(self, call: object, lone: Lone | None) -> None:
        if lone:
            self.lone = None
            lone.close()
        self.calls.discard(call)


class BaseClient:
    _is_async = False

    def __init__(
        self,
        url: str | None = None,
        *,
        token: str | None = None,
        token_file: File | None = None,
        ca_file: File | None = None,
        cert_file: File | None = None,
        key_file: File | None = None,
        timeout_ms: Duration = TIMEOUT_MS,
        around_enqueue: Iterable[EnqueueHook] = (),
        around_job: Iterable[JobHook] = (),
        on_worker_start: Iterable[WorkerHook] = (),
        on_worker_stop: Iterable[WorkerHook] = (),
        on_final_failure: Iterable[FailureHook] = (),
    ) -> None:
        """`url`, `token` and `ca_file` default to PLIMSOLL_URL, PLIMSOLL_TOKEN and PLIMSOLL_CA_FILE. A CA file replaces the
        system's roots. Files are read again when they change. A failed request is repeated for `timeout_ms`; 0 means a single try.
        Unless you set it, a running job's publish waits for room without a limit, and other callers wait only 5 s in an outage.

        For a cluster, `url` holds up to 64 URLs with commas between them. The client uses one until it fails.

        A hook of `around_enqueue` or `around_job` takes a message and `next`, and returns `next()`. The first of a list is the outermost.
        Each process that runs jobs calls `on_worker_start` before its first job, and `on_worker_stop` after its last.
        A hook of `on_final_failure` takes the message and the error's text of a job that is not retried again.
        """
        self.around_enqueue, self.around_job = list(around_enqueue), list(around_job)
        self.on_worker_start, self.on_worker_stop = list(on_worker_start), list(on_worker_stop)
        self.on_final_failure = list(on_final_failure)
        self._check_hooks()
        self._timeout_ms, self._has_deadline = time_limit(timeout_ms, "the timeout"), timeout_ms is not TIMEOUT_MS
        urls = parse_urls((os.environ.get("PLIMSOLL_URL", "").strip() or "http://127.0.0.1:7272") if url is None else url)
        if token and token_file:
            raise ValueError("give either token or token_file")
        header = authorization(os.environ.get("PLIMSOLL_TOKEN") if token is None else token, token_file)
        ca_file = os.environ.get("PLIMSOLL_CA_FILE", "").rstrip("\r\n") if ca_file is None else ca_file
        tls = tls_context(ca_file, cert_file, key_file) if any(one.scheme == "https" for one in urls) else None
        self._outage = outage = OutageLog()
        self._shared = PerProcess(lambda: Shared(Transport(urls, header, tls, outage)))

    def _check_hooks(self) -> None:
        hooks = [*self.around_enqueue, *self.around_job, *self.on_worker_start, *self.on_worker_stop, *self.on_final_failure]
        check_hooks(hooks, self._is_async)

    async def _close(self) -> None:
        shared = self._shared.get()
        # It soon ends or is in a batcher, unless its caller is held up.
        lone, end_ms = shared.lone, now_ms() + 1_000
        while lone and lone.data.sent and now_ms() < end_ms:
            await sleep(1)
        own = [(batcher, batcher.in_progress()) for (sharers, _), batcher in shared.batchers.copy().items() if sharers is _sharers()]
        for batcher, submissions in own:
            await batcher.drain(submissions)
        shared.transport.close()


class Operations:
    kind = "queue"

    def __init__(
        self, client: BaseClient, name: str, defaults: Mapping[str, Any] | None = None, settings: Mapping[str, Any] | None = None
    ) -> None:
        """With `defaults`, a publish creates the queue if it is missing, with those and `settings`."""
        if name in ("", ".", ".."):
            raise ValueError('the name of a queue must not be empty, "." or ".."')
        self.name = name
        self.path = f"/api/v1/queue/{quote(name, safe='')}"
        self.settings = request_fields(settings or {})
        self._client = client
        self._defaults = defaults or {}

    @property
    def transport(self) -> Transport:
        return self._client._shared.get().transport

    async def ask(self, method: str, below: str, fields: Mapping[str, Any] | None, result_field: str, lane: Lane = "other") -> Any:
        body = b"" if fields is None else encode_request(fields)
        return await self.send(Request(self.path + below, body, result_field, method, lane=lane))

    async def send(self, request: Request) -> dict[str, Any]:
        timeout_ms, outage_ms = self._patience(request.lane)
        retry = Retry(timeout_ms, now_ms(), outage_ms=outage_ms)
        while True:
            try:
                return (await self.transport.send(request, retry)).fields
            except PlimsollError as error:
                if not self._outlasts(error):
                    raise
                retry.renew(now_ms() + self._client._timeout_ms, PAUSE_MAX_MS)

    def _patience(self, lane: Lane | None) -> Patience:
        """The caller may be a web request, unless it is a job or settles one."""
        if is_hurried.get():
            return Patience(0)
        if self._client._has_deadline or lane == "settle" or Running.message():
            return Patience(self._client._timeout_ms)
        return Patience(self._client._timeout_ms, OUTAGE_MS)

    def _outlasts(self, outcome: object) -> bool:
        """Whether the caller is a job that waits for the end of this outage. Its time limits run on, and end the wait."""
        found = isinstance(outcome, PlimsollError) and is_outage(outcome) and publishing_job(self.transport.urls)
        return bool(found and not self._client._has_deadline and not found[0].lease_lost.is_set() and not found[0].stopping.is_set())

    async def declare(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the queue's settings."""
        current: dict[str, Any] = (await self._put(write_settings(settings)))["settings"]
        self._log_differences(current)
        return current

    def declaration(self, named: Mapping[str, object]) -> dict[str, Any]:
        return self._nested({**self._defaults, **self.settings, **named})

    def _nested(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """As the broker has them."""
        return dict(settings)

    async def _put(self, named: Mapping[str, object]) -> Any:
        try:
            return await self.ask("PUT", "", self.declaration(named), "result")
        except PlimsollError as conflict:
            # A token that may not change the queue gets 403 for other settings.
            if conflict.code not in ("QUEUE_EXISTS", "FORBIDDEN"):
                raise
            try:
                current = (await self.status())["settings"]
            except PlimsollError:
                raise conflict from None
        # Another worker that starts may change the queue meanwhile, so a needless second PUT could fail.
        return await self.ask("PUT", "", self._nested({**current, **named}), "result") if named else {"settings": current}

    async def create_if_missing(self) -> dict[str, Any]:
        """Returns the queue's settings. What an operator has changed stays, and is only logged."""
        return await self.declare({})

    async def require_unique_key(self, current: Mapping[str, Any] | None = None) -> None:
        """Adds the key to a queue that has none. It affects only unique jobs. The broker refuses to replace another key."""
        known = self._client._shared.get().unique
        if self.name not in known and UNIQUE_PART not in (current or await self.create_if_missing()).get("unique_key", ()):
            try:
                await self.update({"unique_key": self.settings["unique_key"]})
            except PlimsollError as error:
                if is_temporary(error):
                    raise
                raise PlimsollError("QUEUE_EXISTS", f"queue {self.name!r} cannot keep a job unique: {error.message}", 409) from error
        known.add(self.name)

    async def require_groups(self) -> None:
        """Each group asks, because the setting may have been turned off, or the queue made anew."""
        try:
            settings = (await self.status())["settings"]
        except PlimsollError as error:
            if error.code != "QUEUE_NOT_FOUND":
                raise
            settings = await self.create_if_missing()
        try:
            if not settings.get("groups"):
                await self.update({"groups": True})
        except PlimsollError as error:
            error.message = f"queue {self.name!r} needs the setting groups: {error.message}"
            raise

    async def compare_once(self) -> None:
        """It comes after a publish and tries once, so that a warning costs no job."""
        if self._is_uncompared():
            self._note_compared()
            try:
                reply = await self.transport.send(Request(self.path, b"", "settings", "GET"), Retry(0, now_ms()))
                self._log_differences(reply.fields["settings"])
            except PlimsollError as error:
                warn(f"cannot tell whether queue {self.name!r} has this program's {', '.join(self.settings)}: {error.message}")

    def _is_uncompared(self) -> bool:
        return bool(self.settings) and self.settings not in self._client._shared.get().compared.get(self.name, ())

    def _note_compared(self) -> None:
        if self._is_uncompared():
            self._client._shared.get().compared.setdefault(self.name, []).append(dict(self.settings))

    def _log_differences(self, current: Mapping[str, Any]) -> None:
        self._note_compared()
        current = {**OMITTED, **current}
        for name, value in self.settings.copy().items():
            # The broker hides its secret, and no log may have this one.
            if name == "webhook":
                if name not in current:
                    warn(f"queue {self.name!r} has no webhook; update() changes that")
            elif name == "unique_key" and value == [UNIQUE_PART] and not current[name]:
                continue  # `require_unique_key` adds it.
            elif name not in current or encode_request({name: current[name]}) != encode_request({name: value}):
                advice = "only a new queue can have that" if name in FIXED else "update() changes that"
                warn(f"queue {self.name!r} has {name} {current.get(name)!r}, not {value!r}; {advice}")

    async def update(self, settings: Mapping[str, Any]) -> None:
        # In a merge patch, null stands for the default.
        await self.ask("PATCH", "", self._nested({**dict.fromkeys(settings), **write_settings(settings)}), "result")

    async def status(self) -> dict[str, Any]:
        return await self.send(Request(self.path, b"", "settings", "GET"))

    async def peek(self, limit: int) -> list[Message]:
        page = await self.ask("GET", f"/messages?{urlencode({'max': limit})}", None, "messages")
        return [read_message(one, self.name, Event()) for one in page["messages"]]

    async def dead(self, after: str | None, limit: int) -> list[dict[str, Any]]:
        query = urlencode(request_fields({"after": after, "limit": limit}))
        return list((await self.ask("GET", f"/dead?{query}", None, "dead"))["dead"])

    async def search(self, fields: Mapping[str, str | None], limit: int) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = []
        after: str | None = ""
        while after is not None and len(found) < limit:
            query = urlencode(request_fields({**fields, "after": after, "limit": min(limit - len(found), ITEMS_MAX)}))
            step = await self.ask("GET", f"/search?{query}", None, "messages")
            found += step["messages"]
            after = step["next"]
        return found

    async def run_now(self, id: str) -> bool:
        return (await self.ask("POST", f"{_message_path(id)}/run", None, "was"))["was"] in ("delayed", "retrying")

    async def trace(self, id: str) -> str | None:
        trace: str | None = (await self.ask("GET", f"{_message_path(id)}/trace", None, "trace"))["trace"]
        return trace

    async def dead_groups(self) -> list[dict[str, Any]]:
        return list((await self.ask("GET", "/dead/groups", None, "groups"))["groups"])

    async def message_status(self, id: str) -> dict[str, Any]:
        shown = await self.ask("GET", f"{_message_path(id)}/result", None, "how")
        return {"state": None, "progress": None, "cancelling": False, **shown}

    async def cancel(self, id: str, running: bool) -> bool:
        return await self._delete(id, "?running=true" if running else "")

    async def delete_message(self, id: str) -> bool:
        return await self._delete(id, "?running=true&finished=true")

    async def _delete(self, id: str, query: str) -> bool:
        try:
            await self.ask("DELETE", _message_path(id) + query, None, "was")
        except PlimsollError as error:
            if error.code in ("MESSAGE_NOT_FOUND", "MESSAGE_IN_FLIGHT") and not error.outcome_unknown:
                return False
            raise
        return True

    async def redrive(self, ids: Iterable[str] | None) -> int:
        if isinstance(ids, str):
            raise TypeError("ids must be a list")
        listed, count = list(ids or ()), 0
        chosen: list[dict[str, Any]] = [{"ids": listed[at : at + ITEMS_MAX]} for at in range(0, len(listed), ITEMS_MAX)]
        for fields in [{"all": True}] if ids is None else chosen:
            done = {"more": True}
            while done.get("more"):
                done = await self.ask("POST", "/redrive", fields, "redriven")
                count += done["redriven"]
        return count

    def publish(self, line: Line) -> Published:
        shared, call, lone = self._client._shared.get(), object(), None
        try:
            shared.calls.add(call)
            if not (lone := self._send_alone(shared, line)):
                return self.send_blocking(self._publish_one, [line])
            return Published(**result) if (result := lone.block()) else block(self._publish_one([line._replace(data=lone.data)]))
        finally:
            shared.end(call, lone)

    def publish_all(self, lines: Sequence[Line]) -> list[Published]:
        return self.send_blocking(self.send_all, lines)

    async def publish_async(self, line: Line) -> Published:
        shared, call, lone = self._client._shared.get(), object(), None
        try:
            shared.calls.add(call)
            if not (lone := self._send_alone(shared, line)):
                return await self.send_async(self._publish_one, [line])
            send = within(handled.get(None), self._publish_one)
            result = await lone.wait(lambda data: send([line._replace(data=data)]))
            return result if isinstance(result, Published) else Published(**result)
        finally:
            shared.end(call, lone)

    def _send_alone(self, shared: Shared, line: Line) -> Lone | None:
        if len(shared.calls) > 1 or shared.batchers or shared.allowance.is_limited() or self._client.around_enqueue:
            return None
        if len(line.data) > LONE_BYTES_MAX or line.is_unique or self._is_uncompared() or now_ms() < shared.shows_receipts_until_ms:
            return None
        if not (sent := shared.transport.send_now(self._request([line.data]))):
            return None
        shared.lone = lone = Lone(shared.transport, line.data, sent)
        return lone

    def publish_all_async(self, lines: Sequence[Line]) -> Awaitable[list[Published]]:
        return self.send_async(self.send_all, lines)

    def send_blocking(self, send: Callable[[Sequence[Line]], Coroutine[Any, Any, T]], lines: Sequence[Line]) -> T:
        return publish_through(self._client.around_enqueue, self.name, lines, lambda changed: block(send(changed)))

    async def send_async(self, send: Callable[[Sequence[Line]], Coroutine[Any, Any, T]], lines: Sequence[Line]) -> T:
        hooks, shared, call = self._client.around_enqueue, self._client._shared.get(), object()
        send = within(handled.get(None), send)
        if lone := shared.lone:
            lone.make_way()
        try:
            shared.calls.add(call)
            return await publish_through_async(hooks, self.name, lines, lambda changed: wait(send(changed)))
        finally:
            shared.calls.discard(call)

    async def _publish_one(self, lines: Sequence[Line]) -> Published:
        [result] = await self.publish_each(lines)
        if isinstance(result, PlimsollError):
            raise result
        return result

    async def send_all(self, lines: Sequence[Line]) -> list[Published]:
        results = await self.publish_each(lines)
        for error in results:
            if isinstance(error, PlimsollError):
                error.results = results
                raise error
        return [result for result in results if isinstance(result, Published)]

    async def publish_each(self, lines: Sequence[Line], role: str = "") -> list[Published | PlimsollError]:
        """Each `role` in a group meets other limits, so it has its own batcher."""
        if lines and lines[0].is_unique:
            await self.require_unique_key()
        outcomes: dict[int, Any] = {}
        # Delayed messages have a limit of their own, and must not hold up the others at it.
        kinds: dict[bool, list[int]] = {}
        for index, line in enumerate(lines):
            if len(line.data) > LINE_MAX:
                outcomes[index] = PlimsollError("BODY_TOO_LARGE", f"the encoded message has more than {LINE_MAX} bytes", 413)
            else:
                kinds.setdefault(line.is_delayed, []).append(index)
        failing_since_ms = None
        for is_delayed, indexes in sorted(kinds.items()):
            key = self.name, is_delayed, bool(self._defaults), role
            begun_ms = now_ms()
            results = await self._submit(key, [lines[index].data for index in indexes], failing_since_ms, bool(role))
            while failed := [at for at, result in enumerate(results) if self._outlasts(result)]:
                again = await self._submit(key, [lines[indexes[at]].data for at in failed], None, bool(role))
                for at, result in zip(failed, again, strict=True):
                    results[at] = _after_unknown(result) if results[at].outcome_unknown else result
            outcomes.update(zip(indexes, results, strict=True))
            if isinstance(results[-1], PlimsollError) and is_temporary(results[-1]):
                failing_since_ms = max(begun_ms, now_ms() - self._client._timeout_ms)
        if self._is_uncompared() and not all(isinstance(one, PlimsollError) for one in outcomes.values()):
            await self.compare_once()
        return [_published(line, outcomes[index]) for index, line in enumerate(lines)]

    async def _submit(self, key: object, data: list[bytes], start_ms: float | None, is_group: bool) -> list[Any]:
        shared = self._client._shared.get()
        if not (found := publishing_job(shared.transport.urls)):
            return await self._publisher((key, self._patience("publish")), self._send_lines, lambda *_: False).submit(data, start_ms)
        message, job = found
        # A call follows those that are under way, to keep their order.
        has_own, has_common = ((_sharers(), (key, owner)) in shared.batchers for owner in (job, "jobs"))
        if has_own or (now_ms() < shared.shows_receipts_until_ms and not has_common):
            results = await self._follow_ups(key, message, job, is_group).submit(data, start_ms)
        else:
            # Jobs share a batcher apart from other callers, whose refused publishes would hold them up.
            results = await self._publisher((key, "jobs"), self._send_lines, lambda error, _: lacks_room(error)).submit(data, start_ms)
            if refused := [at for at, one in enumerate(results) if lacks_room(one)]:
                shared.shows_receipts_until_ms = now_ms() + SHOW_MS
                again = await self._follow_ups(key, message, job, is_group).submit([data[at] for at in refused], start_ms)
                for at, result in zip(refused, again, strict=True):
                    results[at] = _after_unknown(result) if results[at].outcome_unknown else result
        if message.stopping.is_set() and not self._client._has_deadline:
            for error in results:
                if lacks_room(error):
                    raise Postponed(PAUSE_MAX_MS) from error
        return results

    def _follow_ups(self, key: object, message: Message, job: RunningJob, is_group: bool) -> Batcher:
        own = FollowUps(message, job, self._client._timeout_ms, self._client._has_deadline)

        async def send(lines: Sequence[bytes], retry: Retry) -> Reply:
            reply = await self._send_lines(lines, retry, own.headers(self.name))
            if not any("code" in result for result in reply.fields["results"]):
                own.end_wait()
            return reply

        def is_final(error: PlimsollError, retry: Retry) -> bool:
            # Other workers must make this room, and then the whole group is admitted.
            stays = is_group and self.name not in job.served and str(error.details.get("setting")).startswith("max_")
            return lacks_room(error) and not own.wait(retry, stays)

        return self._publisher((key, job), send, is_final, own.end_wait)

    def _publisher(self, key: object, send: Send, is_final: IsFinal, on_end: Callable[[], None] | None = None) -> Batcher:
        return self._batcher(key, "publish", send, self._client._shared.get().allowance, is_final, on_end)

    def _request(self, lines: Sequence[bytes]) -> Request:
        return Request(f"{self.path}/messages", b"\n".join(lines), "results", content_type="application/x-ndjson", lane="publish")

    async def _send_lines(self, lines: Sequence[bytes], retry: Retry, headers: str = "") -> Reply:
        request = self._request(lines)
        request.headers = headers
        request.sent = lines[0].take() if isinstance(lines[0], SentLine) else None
        try:
            return await self.transport.attempt(request, retry)
        except PlimsollError as error:
            if error.code != "QUEUE_NOT_FOUND" or not self._defaults:
                raise
        await self.create_if_missing()
        return await self.transport.attempt(request, retry)

    async def ack(self, receipt: str) -> None:
        [result] = await self._batcher(self.name, "settle", self._send_acks, None, lambda *_: False, None).submit([receipt.encode()])
        if isinstance(result, PlimsollError):
            raise result
        if result in ("gone", "foreign"):
            raise PlimsollError("GONE", "the message was delivered again since then, or is finished in another way")

    async def _send_acks(self, receipts: Sequence[bytes], retry: Retry) -> Reply:
        body = encode_request({"receipts": [receipt.decode() for receipt in receipts]})
        return await self.transport.attempt(Request(f"{self.path}/ack", body, "results", lane="settle"), retry)

    def _batcher(
        self, key: object, lane: Lane, send: Send, allowance: Allowance | None, is_final: IsFinal, on_end: Callable[[], None] | None
    ) -> Batcher:
        def forget(ended: Batcher) -> None:
            if on_end:
                on_end()
            if batchers.get(name) is ended:
                batchers.pop(name, None)

        batchers, name = self._client._shared.get().batchers, (_sharers(), key)
        if found := batchers.get(name):
            return found
        on_pause = partial(self.transport.announce_pause, self.path + ("/ack" if lane == "settle" else "/messages"))
        return batchers.setdefault(name, Batcher(on_pause, send, self._patience(lane), allowance, forget, is_final))

    async def result(self, id: str, timeout: Duration) -> Any:
        timeout_ms, begun_ms = time_limit(timeout, "timeout_ms"), now_ms()
        while True:
            outcome = await self._outcome(id, max(begun_ms + timeout_ms - now_ms(), 0), now_ms() - begun_ms)
            if outcome["how"] or now_ms() - begun_ms >= timeout_ms:
                return _read_outcome(outcome)

    async def _outcome(self, id: str, left_ms: float, waited_ms: float) -> dict[str, Any]:
        shared = self._client._shared.get()
        path = f"{self.path}{_message_path(id)}/result"
        retry = Retry(left_ms, now_ms())

        def poll() -> Request:
            wait_ms = int(min(max(retry.left_ms(now_ms()), 0) + 1, POLL_MS))
            return Request(f"{path}?wait_ms={wait_ms}", b"", "how", "GET", lane=None, wait_ms=wait_ms)

        if shared.result_polls >= RESULT_POLLS_MAX:
            await sleep(min(max(waited_ms / 4, 10), 1_000, left_ms))
            return (await shared.transport.send(Request(path, b"", "how", "GET"), retry)).fields
        shared.result_polls += 1
        try:
            return (await shared.transport.send(poll, retry)).fields
        finally:
            shared.result_polls -= 1


def _sharers() -> object:
    """The same for all calls that can share a request: the tasks of one I/O thread, or the blocking callers that may wait for others."""
    if own := caller():
        return own if own.is_alone else None
    return io_loop()


def _message_path(id: str) -> str:
    if not (str(id).isascii() and str(id).isdigit()):
        raise ValueError("the id of a message is a number as text")
    return f"/messages/{id}"


def _after_unknown(result: Any) -> Any:
    """The result of a message that an earlier batcher may have stored."""
    if isinstance(result, PlimsollError):
        result.outcome_unknown = True
        return result
    return {**result, "resent": True}


def _published(line: Line, result: Any) -> Published | PlimsollError:
    if isinstance(result, PlimsollError):
        result.key = line.key
        return result
    if line.on_repeat and result["duplicate"] and "resent" not in result:
        line.on_repeat()
    return Published(result["id"], result["duplicate"])


def _read_outcome(outcome: dict[str, Any]) -> Any:
    subject = f"message {outcome['id']} of queue {outcome['queue']!r}"
    if isinstance(result := outcome.get("result"), dict) and result.keys() == {RESULT_ERROR}:
        error = PlimsollError("RESULT_NOT_KEPT", f"{subject} is done, but {result[RESULT_ERROR]}")
    elif outcome["how"] == "acked":
        if outcome.get("kept_ms") is not None:
            return result
        error = PlimsollError("RESULT_NOT_KEPT", f"{subject} is done, but its result was not kept; set result_retention_ms")
    elif outcome["how"]:
        error = PlimsollError("JOB_FAILED", f"{subject} is {outcome['how']}" + (f": {outcome['error']!r}" if outcome.get("error") else ""))
    else:
        error = PlimsollError("RESULT_TIMEOUT", f"{subject} has not finished in time, and is {outcome.get('state')}")
    error.details = outcome
    raise error
