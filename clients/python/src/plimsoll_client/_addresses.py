"""Decides which address gets a try. The caller supplies the failures."""

import re
from collections.abc import Collection

from ._errors import PlimsollError

ADDRESSES_MAX = 64


def split_urls(text: str) -> list[str]:
    """The items of a list. A lone URL may have commas in its path."""
    first, comma, rest = text.partition(",")
    if not comma or (re.search("://.*/", first) and "://" not in rest):
        return [text]
    items = text.split(",", ADDRESSES_MAX)
    if len(items) > ADDRESSES_MAX:
        raise ValueError(f"a client takes at most {ADDRESSES_MAX} URLs")
    return [item.strip() for item in items]


class Addresses:
    """The choice that all calls of a client share. A turn is one stay at an address, and its index is `turn % count`.

    Needs no lock, which a fork could copy while it is held. At worst a race leads back to an address that has failed.
    """

    def __init__(self, count: int) -> None:
        self._count = count
        self._turn = 0

    def pick(self, tried: Collection[int]) -> tuple[int, int]:
        """The turn and the index for a try. `tried` has the indexes that the call has used since its last pause."""
        turn = self._turn
        while turn % self._count in tried:
            turn += 1
        return turn, turn % self._count

    def note_failure(self, turn: int, error: PlimsollError) -> None:
        """Only the first failure of a turn moves on, so that calls which fail together skip no address."""
        if (error.status is None or error.status >= 500) and turn == self._turn:
            self._turn = turn + 1

    def goes_on_at_once(self, tried: Collection[int], error: PlimsollError) -> bool:
        """Whether nothing of the failed try was sent, and an address is left."""
        return error.status is None and not error.outcome_unknown and len(tried) < self._count

    def response_ms(self, allowed_ms: float) -> float:
        """How long a try may take. A node that hangs must leave time for the others.

        A worker's receive gets a third of 35 s. It may wait 5 s for the queue's owner, and 5 s for a message.
        """
        return allowed_ms if self._count == 1 else max(allowed_ms / 3, 1_000)
