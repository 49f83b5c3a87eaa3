"""Lets threads and tasks take turns, in the order in which they came.

There is no lock, which a signal handler could find taken, or an exception leave taken: each change of the list is atomic.
"""

from collections.abc import Callable

from ._process import now_ms
from ._waits import Waker

CHECK_MS = 500


class Place(Waker):
    is_queued = is_waiting = is_busy = False


class Turns:
    def __init__(self, limit: int) -> None:
        """So many have their turn at once."""
        self.places: list[Place] = []
        self._limit = limit

    def join(self, place: Place) -> bool:
        """Returns whether it has its turn at once. Call it inside the `try` whose `finally` leaves."""
        if caller := place.caller:
            caller.places += 1
            if caller.is_alone:
                return True
        place.is_queued = True
        self.places.append(place)
        return len(self.places) <= self._limit

    def leave(self, place: Place) -> None:
        self._remove(place)
        if place.caller:
            place.caller.places -= 1

    async def wait(self, place: Place, gives_up: Callable[[], bool] = lambda: False) -> bool:
        """Returns True at its turn, or when it is dismissed, and False if it gives up before."""
        place.is_waiting = True
        while place.is_queued and place not in self.places[: self._limit]:
            if gives_up():
                return False
            # A thread may be held up for any time, for example by a signal handler that waits for this thread.
            now, first = now_ms(), self.places[: self._limit]
            late = [(one, one.caller, one.caller.due_ms) for one in first if one.caller and one.caller.due_ms + CHECK_MS < now]
            # The more there are, the less often each has to look.
            if not await place.wait(CHECK_MS + len(self.places)):
                for one, caller, due_ms in late:
                    if caller.due_ms == due_ms:
                        self.dismiss(one)
        place.is_waiting = False
        return True

    def dismiss(self, place: Place) -> None:
        """It waits no longer, and nobody waits for it."""
        self._remove(place)
        place.wake()

    def _remove(self, place: Place) -> None:
        if place.is_queued:
            try:
                self.places.remove(place)
            except ValueError:
                pass
            place.is_queued = False
            for first in self.places[: self._limit]:
                if first.is_waiting:
                    first.wake()
