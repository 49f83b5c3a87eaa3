"""Turns a response into a result or an error."""

import json
import math
import time
from collections.abc import Mapping
from typing import Any

from ._errors import MessagesDeleted, PlimsollError
from ._rate_headers import retry_after_ms


def read_response(status: int, headers: Mapping[str, str], body: bytes, field: str) -> dict[str, Any]:
    """Returns the fields of a successful response, which has `field`. Raises PlimsollError for any other response."""
    try:
        fields = json.loads(body.decode())
    except ValueError:
        fields = None
    if not isinstance(fields, dict):
        fields = {}
    # A batch has `results` also if all its messages are refused.
    if field in fields and (status in (200, 201, 202) or (field == "results" and status < 500)):
        return fields

    if isinstance(fields.get("code"), str) and isinstance(fields.get("message"), str):
        error = read_error(status, fields)
    else:
        error = unexpected(status, body)
    if error.retry_after_ms is None and (hint_ms := retry_after_ms(headers, time.time())):
        error.retry_after_ms = math.ceil(hint_ms)
    raise error


def read_error(status: int, fields: Mapping[str, Any], request_id: str | None = None) -> PlimsollError:
    error = (MessagesDeleted if fields["code"] == "MESSAGES_DELETED" else PlimsollError)(fields["code"], fields["message"], status)
    error.outcome_unknown = status >= 500 and status != 503
    error.retry_after_ms = fields.get("retry_after_ms")
    error.request_id = fields.get("request_id", request_id)
    error.details = fields.get("details") or {}
    return error


def unexpected(status: int, body: bytes) -> PlimsollError:
    text = body[:200].decode(errors="replace")
    error = PlimsollError("UNEXPECTED_RESPONSE", f"this response is not from a broker: {status} {text!r}", status)
    # A proxy may have passed the request on before it failed.
    error.outcome_unknown = status < 300 or status >= 500
    return error
