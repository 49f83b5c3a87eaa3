"""Payloads for requests in JSON. Where bytes will do, a script takes them from os.urandom."""

import base64
import os


def noise(size: int) -> str:
    """Random text, and another at each call. LZ4 looks only for repeats, so it gains nothing on base64."""
    return base64.b64encode(os.urandom(size * 3 // 4 + 1))[:size].decode()


def batch(count: int, size: int) -> bytes:
    """The NDJSON that publishes so many messages of noise."""
    return "".join(f'{{"payload":"{noise(size)}"}}\n' for _ in range(count)).encode()
