"""Sends requests, and repeats those that fail."""

import json
import logging
import os
import random
import re
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass
from http.client import HTTPException
from typing import Any
from urllib.parse import SplitResult, urlsplit

from ._addresses import Addresses, split_urls
from ._errors import PlimsollError
from ._pool import Pool
from ._response import read_response
from ._retry import Retry
from ._stop import Stop

log = logging.getLogger("plimsoll_client")

VISIBLE_ASCII = re.compile("[!-~]+")


@dataclass(frozen=True)
class Request:
    path: str
    body: Mapping[str, object]
    """Fields that are None are left out."""
    result_field: str
    method: str = "POST"
    content_type: str = "application/json"


class Transport:
    def __init__(self, url: str, token: str | None, ca_file: str | os.PathLike[str] | None) -> None:
        self._urls = _parse_urls(url)
        self._addresses = Addresses(len(self._urls))
        self._headers = {}
        if token:
            if not VISIBLE_ASCII.fullmatch(token.strip()):
                raise ValueError("the token must be one word of ASCII characters")
            self._headers["Authorization"] = f"Bearer {token.strip()}"
        secure = any(one.scheme == "https" for one in self._urls)
        try:
            tls = ssl.create_default_context(cafile=ca_file) if secure else None
        except OSError as error:
            raise ValueError(f"cannot use the CA file {ca_file}: {error}") from error
        self._pools = [Pool(one.netloc, tls if one.scheme == "https" else None) for one in self._urls]

    def close(self) -> None:
        for pool in self._pools:
            pool.close()

    def send(self, request: Request, retry: Retry, stop: Stop | None = None) -> Any:
        """Returns the result. Raises the last error when `retry` gives up or `stop` is set."""
        stop = stop or Stop()
        fields = {name: value for name, value in request.body.items() if value is not None}
        body = json.dumps(fields, ensure_ascii=False).encode()
        start = time.monotonic()
        tried: set[int] = set()
        while True:
            sent_ms = (time.monotonic() - start) * 1_000
            seconds = self._addresses.response_ms(retry.response_ms(sent_ms)) / 1_000
            turn, index = self._addresses.pick(tried)
            tried.add(index)
            try:
                return self._send_once(index, request, body, seconds, stop)
            except PlimsollError as error:
                now_ms = (time.monotonic() - start) * 1_000
                # A stop breaks the connection to a healthy node too.
                if not stop.is_set():
                    self._addresses.note_failure(turn, error)
                    if self._addresses.goes_on_at_once(tried, error) and not retry.is_overdue(now_ms):
                        log.warning("%s: %s; trying the next address", request.path, error.message)
                        continue
                tried.clear()
                pause_ms = retry.pause_ms(error, sent_ms, now_ms, random.random())
                error.outcome_unknown = retry.outcome_unknown
                if pause_ms is None and error.code == "rate_limited" and error.retry_after_ms:
                    error.message += f"; the wait of {error.retry_after_ms} ms is longer than what is left of the timeout"
                if pause_ms is None or stop.is_set():
                    raise
                log.warning("%s: %s; next try in %d ms", request.path, error.message, pause_ms)
                if stop.wait(pause_ms / 1_000):
                    raise

    def _send_once(self, index: int, request: Request, body: bytes, seconds: float, stop: Stop) -> Any:
        url, pool = self._urls[index], self._pools[index]
        connection = pool.take()
        sent = reusable = False
        try:
            if connection.sock is None:
                connection.timeout = min(seconds, 10)
                connection.connect()
            connection.sock.settimeout(seconds)
            headers = {**self._headers, "Content-Type": request.content_type}
            sent = True
            try:
                connection.request(request.method, url.path.rstrip("/") + request.path, body, headers)
            except (ConnectionError, ssl.SSLEOFError):
                pass  # The broker may refuse a large body without reading it. Its response says why.
            with stop.watching(connection.sock):
                response = connection.getresponse()
                content = response.read()
            reusable = not stop.is_set()
        except (OSError, HTTPException) as cause:
            code = "TLS_FAILED" if not sent and _is_tls_mismatch(cause) else "CONNECTION_FAILED"
            detail = cause if isinstance(cause, OSError) else repr(cause)
            error = PlimsollError(code, f"no response from {url.geturl()}: {detail}")
            error.outcome_unknown = sent
            raise error from cause
        finally:
            if reusable:
                pool.keep(connection)
            else:
                connection.close()
        return read_response(response.status, response.getheader("Retry-After", ""), content, request.result_field)


def _is_tls_mismatch(error: Exception) -> bool:
    """A broker that stops during the handshake causes an SSLError too, but of another class."""
    return type(error) in (ssl.SSLError, ssl.SSLCertVerificationError)


def _parse_urls(text: str) -> list[SplitResult]:
    items = split_urls(text)
    if len(items) == 1:
        return [_parse_url(text, "the URL")]
    urls: dict[tuple[str, str, str], SplitResult] = {}
    for number, item in enumerate(items, 1):
        name = f"URL {number} of {len(items)}"
        if not item:
            raise ValueError(f"{name} is empty")
        url = _parse_url(item, name)
        base = url.scheme, url.netloc.lower(), url.path.rstrip("/")
        if base in urls:
            raise ValueError(f"{name} is given twice")
        urls[base] = url
    return list(urls.values())


def _parse_url(text: str, name: str) -> SplitResult:
    try:
        url = urlsplit(text)
        has_extras = "@" in url.netloc or url.query or url.fragment or not VISIBLE_ASCII.fullmatch(text)
        if url.scheme in ("http", "https") and url.hostname and url.port != 0 and not has_extras:
            return url
    except ValueError:
        pass
    # The URL is not shown, because it may hold a secret.
    raise ValueError(f"{name} must look like https://host:7272, without a user, a password or a query")
