"""The results of `status`, `list` and `revoke`. Times are in seconds. Later releases may add fields."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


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
class LastRun:
    """The record of a scheduled job. Its dates are in UTC, by the servers' clocks. Later releases may add outcomes."""

    outcome: str
    """`running`, `succeeded`, `failed`, `stopped`, `abandoned` if its holder died, or `ended` if it did not say how."""
    exit_code: int | None
    """With `failed`, for a command."""
    reason: str | None
    """With `stopped`: `lost`, `revoked`, `held_too_long` or `cancelled`."""
    note: str | None
    period: float
    retry: int
    """The number of runs that its period had before it."""
    started_at: datetime
    ended_at: datetime | None
    succeeded_at: datetime | None
    """The end of the last success, which may be that of an earlier run."""
    since_success: float | None
    overdue: bool
    """Whether no run is going, and none has begun for one and a half periods."""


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
    last_run: LastRun | None = None
    """For a job with a period. It is `None` if no run is known."""


@dataclass(frozen=True, kw_only=True)
class ListedLock:
    """A held lock."""

    name: str
    kind: str
    """Such as `exclusive`, `shared`, `permits` or `finished`."""
    holders: tuple[Holder, ...]
    waiters: int
    """A lower bound."""
    last_run: LastRun | None = None


def holders(fields: Iterable[dict[str, Any]]) -> tuple[Holder, ...]:
    return tuple(Holder(**holder) for holder in fields)


def _last_run(fields: dict[str, Any] | None) -> LastRun | None:
    if fields is None:
        return None
    for name in ("started_at", "ended_at", "succeeded_at"):
        if fields[name] is not None:
            fields[name] = _EPOCH + timedelta(microseconds=fields[name])
    return LastRun(**fields)


def status(fields: dict[str, Any]) -> Status:
    return Status(holders=holders(fields.pop("holders")), last_run=_last_run(fields.pop("last_run")), **fields)


def locks(fields: Iterable[dict[str, Any]], prefix: str) -> tuple[ListedLock, ...]:
    return tuple(
        ListedLock(
            name=lock.pop("name").removeprefix(prefix),
            holders=holders(lock.pop("holders")),
            last_run=_last_run(lock.pop("last_run")),
            **lock,
        )
        for lock in fields
    )
