"""Traces for OpenTelemetry: a span for each publish and each attempt, joined by the message's headers. It needs opentelemetry-api."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from importlib import import_module
from typing import Any

from ._async_client import AsyncClient
from ._client import Client
from ._errors import Hold, unwrapped
from ._failure import text_of
from ._hooks import Next, Outgoing
from ._jobs import HEADER
from ._message import Message

__all__ = ["instrument"]

_context, _propagate, _trace = (import_module(f"opentelemetry.{name}") for name in ("context", "propagate", "trace"))


def instrument(client: Client | AsyncClient, *, tracer_provider: object = None) -> None:
    """Adds the two hooks as the outermost ones. They use the global propagator, and by default the global provider."""
    tracer = _trace.get_tracer("plimsoll_client", tracer_provider=tracer_provider)
    client.around_enqueue.insert(0, _hook(_sending, tracer, client._is_async))
    client.around_job.insert(0, _hook(_processing, tracer, client._is_async))


def _hook(span: Callable[[Any, Any], AbstractContextManager[None]], tracer: object, is_async: bool) -> Callable[[Any, Next], object]:
    def plain(message: object, next: Next) -> object:
        with span(tracer, message):
            return next()

    async def awaiting(message: object, next: Next) -> object:
        with span(tracer, message):
            return await next()

    return awaiting if is_async else plain


@contextmanager
def _sending(tracer: object, message: Outgoing) -> Iterator[None]:
    batch = {"messaging.batch.message_count": message.count} if message.count > 1 else {}
    with _span(tracer, "send", message, batch, kind=_trace.SpanKind.PRODUCER):
        _propagate.inject(message.headers)
        yield


@contextmanager
def _processing(tracer: object, message: Message) -> Iterator[None]:
    token = _context.attach(_propagate.extract(message.headers, _context.Context()))
    try:
        sender = _trace.get_current_span().get_span_context()
        links = [_trace.Link(sender)] if sender.is_valid else []
        attributes = {"messaging.message.id": message.id, "plimsoll.attempt": message.attempts}
        with _span(tracer, "process", message, attributes, kind=_trace.SpanKind.CONSUMER, links=links):
            yield
    finally:
        _context.detach(token)


@contextmanager
def _span(tracer: Any, operation: str, message: Message | Outgoing, more: dict[str, Any], **options: object) -> Iterator[None]:
    options["attributes"] = {
        "messaging.system": "plimsoll",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": message.queue,
        **({"plimsoll.job": message.headers[HEADER]} if HEADER in message.headers else {}),
        **more,
    }
    name = f"{operation} {message.queue}"
    with tracer.start_as_current_span(name, record_exception=False, set_status_on_exception=False, **options) as span:
        try:
            yield
        except BaseException as error:
            if not isinstance(unwrapped(error), Hold):
                span.set_attribute("error.type", type(error).__qualname__)
                span.set_status(_trace.Status(_trace.StatusCode.ERROR, text_of(error)))
                span.record_exception(error)
            raise
