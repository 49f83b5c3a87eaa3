"""The worker command's log: a line for each job's end, and the format of all lines."""

import io
import json
import logging
import re
import sys
from contextlib import suppress
from datetime import datetime, timezone
from typing import Any

from ._io import logger
from ._message import Message, Running

FORMATS = ("text", "json")
LEVELS = ("debug", "info", "warning", "error")
ENDS = "plimsoll_client.jobs"
END_LEVELS = {"failed": logging.WARNING, "dead": logging.ERROR}
BARE = re.compile(r"[\w./:@+-]+", re.ASCII)
# What could begin a line, move a terminal's cursor or reverse the text.
UNSAFE = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def job_fields(message: Message) -> dict[str, Any]:
    return {"queue": message.queue, "job": message.headers.get("job"), "id": message.id, "attempt": message.attempts}


def as_text(fields: dict[str, Any]) -> str:
    def quoted(text: str) -> str:
        return text if BARE.fullmatch(text) else _escaped(json.dumps(text, ensure_ascii=False))

    return " ".join(f"{name}={quoted(str(value))}" for name, value in fields.items() if value is not None)


def _escaped(text: str) -> str:
    return UNSAFE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def write_end(fields: dict[str, Any]) -> None:
    """The text is also safe in a handler of the application."""
    rest = as_text({**fields, "queue": None, "job": None})
    with suppress(Exception):
        logger(ENDS).log(END_LEVELS.get(fields["outcome"], logging.INFO), _template(fields, "%s"), rest, extra={"plimsoll": fields})


def write_failure(message: Message, error: BaseException) -> None:
    fields = job_fields(message)
    logger().error(_template(fields, "failed on message %s"), message.id, exc_info=error, extra={"plimsoll": fields})


def _template(fields: dict[str, Any], rest: str) -> str:
    """Error trackers group records by their template, so each job has its own."""
    return f"{as_text({'queue': fields['queue'], 'job': fields['job']}).replace('%', '%%')} {rest}"


class Formatter(logging.Formatter):
    def __init__(self, is_json: bool) -> None:
        super().__init__()
        self._is_json = is_json

    def format(self, record: logging.LogRecord) -> str:
        time = datetime.fromtimestamp(record.created, timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        fields = getattr(record, "plimsoll", None) if record.name == ENDS else None
        if not fields:
            message = Running.message()
            fields = {**(job_fields(message) if message else {}), "logger": record.name, "message": record.getMessage()}
        trace = "\n".join(filter(None, [self.formatException(record.exc_info) if record.exc_info else "", record.stack_info]))
        if self._is_json:
            return json.dumps({"time": time, "level": record.levelname.lower(), **fields, **({"trace": trace} if trace else {})})
        # Only a real line begins without a space.
        return "\n    ".join([f"{time} {record.levelname} {as_text(fields)}", *map(_escaped, trace.split("\n") if trace else ())])


def set_up(format: str | None, level: str | None) -> None:
    """Comes after the application's imports. Its own handlers stay, except that an explicit format replaces those of the console."""
    root = logging.getLogger()
    for handler in root.handlers.copy():
        if format and getattr(handler, "stream", None) in (sys.stdout, sys.stderr):
            root.removeHandler(handler)
    if is_ours := bool(format or not root.handlers):
        root.addHandler(handler := logging.StreamHandler())
        handler.setFormatter(Formatter(format == "json"))
    if level or (is_ours and root.level == logging.WARNING):
        root.setLevel((level or "info").upper())
    logging.getLogger(ENDS).setLevel((level or "info").upper())
    # What a job prints must not be lost when its process is killed.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
