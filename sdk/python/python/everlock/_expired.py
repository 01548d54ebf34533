"""Counts the acquisitions of a lock object that have reached their time limits.

A throttle never releases them, so they can't be kept. But a late `release` must still find its own, or it would end the
valid acquisition of another caller.
"""

from collections import defaultdict
from typing import NoReturn

from ._callers import Caller
from ._errors import LockLost
from ._held import Held


class Expired(Held):
    """Stands for one of them in a late `release`, which reports the loss."""

    __slots__ = ("owner",)

    def __init__(self, like: Held, owner: Caller | None) -> None:
        super().__init__(like._hold, [], like._prefix)
        self.owner = owner

    def _begin_release(self) -> NoReturn:
        raise LockLost


class ExpiredCounts:
    """Each change is one step in which Python switches to no other thread, so it needs no mutex."""

    def __init__(self) -> None:
        # `None` stands for all callers that have ended.
        self._counts: defaultdict[Caller | None, int] = defaultdict(int)
        self._latest: Held | None = None

    def add(self, held: Held, owner: Caller) -> None:
        self._latest = held
        self._counts[owner] += 1

    def remove(self, owner: Caller | None) -> bool:
        """Returns whether this caller had one."""
        if self._counts[owner] == 0:
            return False
        self._counts[owner] -= 1
        return True

    def of(self, owner: Caller | None) -> Expired | None:
        return Expired(self._latest, owner) if self._latest and self._counts.get(owner) else None

    def of_anyone(self) -> Expired | None:
        """Prefers the callers that have ended, since the others may still release theirs."""
        return next(filter(None, map(self.of, [None, *self._counts.copy()])), None) if self._latest else None

    def forget_ended_callers(self) -> None:
        for owner in self._counts.copy():
            if owner and owner.done():
                count = self._counts.pop(owner, 0)
                self._counts[None] += count
