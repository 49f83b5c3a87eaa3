"""Finds the job that the caller is a part of."""

import os

from ._message import Message, handled


class Running:
    only: Message | None = None
    """The job of a worker's child, which all its threads work for."""

    def message(self) -> Message | None:
        message = handled.get(None) or self.only
        # A fork has the context of the job that made its pool, which may since serve others.
        return message if message and vars(message.lease_lost).get("pid") == os.getpid() else None


running = Running()
