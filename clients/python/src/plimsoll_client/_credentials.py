"""The token and the certificates. Their files are read again when they change."""

import codecs
import os
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Generic, TypeVar

from ._urls import VISIBLE_ASCII

T = TypeVar("T")
File = str | os.PathLike[str]


class Reloading(Generic[T]):
    """A value that is made from files. While they are missing or half written, the last good value stays."""

    def __init__(self, files: Sequence[str | None], load: Callable[[], T]) -> None:
        self._files, self._load = [file for file in files if file], load
        self._version: object = None
        with suppress(OSError):
            self._version = self._current_version()
        self._value = load()

    def get(self) -> T:
        if self._files:
            with suppress(OSError, ValueError):
                if (version := self._current_version()) != self._version:
                    self._value, self._version = self._load(), version
        return self._value

    def _current_version(self) -> object:
        # A pipe can be read only once.
        return [(stat.st_ino, stat.st_size, stat.st_ctime_ns) for stat in map(os.stat, filter(os.path.isfile, self._files))]


def authorization(token: str | None, token_file: File | None) -> Reloading[str]:
    """The header with its line end, or nothing."""
    file = _absolute(token_file)

    def load() -> str:
        try:
            text = _read_text(file) if file else token and token.removeprefix("\ufeff")
        except OSError as error:
            raise ValueError(f"cannot read the token file {file}: {error}") from error
        if not text and not file:
            return ""
        if not text or not VISIBLE_ASCII.fullmatch(text.strip()):
            raise ValueError("the token must be one word of ASCII characters")
        return f"Authorization: Bearer {text.strip()}\r\n"

    return Reloading([file], load)


def tls_context(ca_file: File | None, cert_file: File | None, key_file: File | None) -> Reloading[ssl.SSLContext]:
    ca, cert, key = _absolute(ca_file), _absolute(cert_file), _absolute(key_file)
    if key and not cert:
        raise ValueError("key_file needs cert_file")

    def load() -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=ca)
        except OSError as error:
            raise ValueError(f"cannot use the CA file {ca_file}: {error}") from error
        try:
            if cert:
                # Without a password OpenSSL would ask for one on the terminal.
                context.load_cert_chain(cert, key, password="")
        except OSError as error:
            raise ValueError(f"cannot use the certificate {cert_file} with the unencrypted key {key_file or cert_file}: {error}") from error
        return context

    return Reloading([ca, cert, key], load)


def _read_text(file: str) -> str:
    data = Path(file).read_bytes()
    return data.decode("utf-16" if data[:2] in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE) else "utf-8-sig", errors="replace")


def _absolute(file: File | None) -> str | None:
    return os.path.abspath(file) if file else None
