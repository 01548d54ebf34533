"""The results of `status`, `list` and `revoke`. Times are in seconds. Later releases may add fields."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, kw_only=True)
class Holder:
    """One holder of a lock. The times may be unknown if another Redlock client wrote the key."""

    note: str | None
    held_for: float | None
    remaining: float | None
    revoked: bool
    acquisition: str | None
    """Names this holder in `revoke`. It is `None` in a status."""


@dataclass(frozen=True, kw_only=True)
class Status:
    """The state of one name."""

    holders: tuple[Holder, ...]
    finished: bool
    """Whether only a minimum hold keeps the lock."""
    queue_length: int
    """The requests that wait with `fifo`."""
    waiters: int = 0
    """At least this many requests wait, counted as in `list`."""
    paused_for: float | None = None
    """For how long new locks are paused. Redis may have lost data then, so a holder may exist that is not shown."""


@dataclass(frozen=True, kw_only=True)
class ListedLock:
    """A held lock."""

    name: str
    kind: str
    """Such as `exclusive`, `shared`, `permits` or `finished`."""
    holders: tuple[Holder, ...]
    waiters: int
    """A lower bound."""


def holders(fields: Iterable[dict[str, Any]]) -> tuple[Holder, ...]:
    return tuple(Holder(**holder) for holder in fields)


def status(fields: dict[str, Any]) -> Status:
    return Status(holders=holders(fields.pop("holders")), **fields)


def locks(fields: Iterable[dict[str, Any]], prefix: str) -> tuple[ListedLock, ...]:
    return tuple(
        ListedLock(name=lock.pop("name").removeprefix(prefix), holders=holders(lock.pop("holders")), **lock)
        for lock in fields
    )
