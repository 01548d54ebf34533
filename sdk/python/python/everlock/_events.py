"""Tells a client's `on_event` of waits and holds. It runs in the caller, since the library's thread calls no Python."""

import time
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass

from ._errors import Contended, EverlockError
from ._warnings import log


@dataclass(frozen=True, kw_only=True)
class LockEvent:
    """The end of a wait or of a hold. Later releases may add kinds and fields."""

    kind: str
    """`acquired` or `refused` after a wait, and `released` or `lost` after a hold."""
    name: str
    """The name of the lock. With `also`, it is the first one."""
    duration: float
    """The seconds of that wait or hold."""
    reason: str | None = None
    """With `refused`: the code of the error, such as `contended`, `queue_full` or `unavailable`."""
    holder: str | None = None
    """With `refused`: the note of the holder, if it is known."""
    token: int | None = None
    """With all other kinds: the fencing token."""


OnEvent = Callable[[LockEvent], object]

# A callback that takes a lock would otherwise call itself without end.
_is_reporting = ContextVar("everlock_is_reporting", default=False)


class Stopwatch:
    """Times the wait of one request, and then its hold."""

    def __init__(self, on_event: OnEvent, name: str) -> None:
        self._on_event = on_event
        self._name = name
        self._since = time.monotonic()
        self._token: int | None = None

    def report_grant(self, token: int) -> None:
        self._token = token
        self.report("acquired")

    def report_refusal(self, error: EverlockError) -> None:
        self.report("refused", error._reason, error.holder if isinstance(error, Contended) else None)

    def report(self, kind: str, reason: str | None = None, holder: str | None = None) -> None:
        began, self._since = self._since, time.monotonic()
        if _is_reporting.get():
            return
        try:
            _is_reporting.set(True)
            duration, token = self._since - began, None if reason else self._token
            self._on_event(
                LockEvent(kind=kind, name=self._name, duration=duration, reason=reason, holder=holder, token=token)
            )
        except Exception:
            log.exception("%r: on_event has failed for the event %s", self._name, kind)
        finally:
            _is_reporting.set(False)
