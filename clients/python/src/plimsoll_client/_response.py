"""Turns a response into a result or an error."""

import json
from typing import Any

from ._errors import PlimsollError


def read_response(status: int, retry_after: str, body: bytes, field: str) -> Any:
    """Returns `field` of a successful response. Raises PlimsollError for any other response."""
    try:
        fields = json.loads(body)
    except ValueError:
        fields = None
    if not isinstance(fields, dict):
        fields = {}
    if status in (200, 201) and field in fields:
        return fields[field]

    if isinstance(fields.get("code"), str) and isinstance(fields.get("message"), str):
        error = PlimsollError(fields["code"], fields["message"], status)
        error.outcome_unknown = status >= 500 and status != 503
        error.retry_after_ms = fields.get("retry_after_ms")
        error.request_id = fields.get("request_id")
        error.details = fields.get("details") or {}
    else:
        text = body[:200].decode(errors="replace")
        error = PlimsollError("UNEXPECTED_RESPONSE", f"this response is not from a broker: {status} {text!r}", status)
        # A proxy may have passed the request on before it failed.
        error.outcome_unknown = status < 300 or status >= 500
    if error.retry_after_ms is None and retry_after.isdecimal():
        error.retry_after_ms = int(retry_after) * 1_000
    raise error
