"""One acquisition of a lock."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NoReturn

from . import _arguments, _native, _process, _shutdown
from ._arguments import Seconds
from ._ending import ending
from ._errors import LockLost, Unavailable
from ._events import Stopwatch
from ._waiting import block, suspend
from ._warnings import log


class Held(_native.HeldBase):
    """A lock that this process has acquired. It is renewed until its release, or the end of a `with` for it."""

    __slots__ = ("_early_release", "_hold", "_holders", "_is_disowned", "_prefix", "_process", "_unreported")

    def __init__(self, hold: _native.Hold, holders: list[object], prefix: str = "") -> None:
        self._hold = hold
        self._holders = holders
        self._prefix = prefix
        self._is_disowned = False
        self._early_release: _native.Call[object] | None = None
        self._process = _process.current()
        # It has at most one item, so only one thread gets to report the end.
        self._unreported: list[Stopwatch] = []

    @property
    def token(self) -> int:
        """The fencing token, which is higher for each later holder. Send it with each write to your storage."""
        return self._hold.token

    @property
    def tokens(self) -> dict[str, int]:
        """The token of each name, for a lock with `also`."""
        return {key.removeprefix(self._prefix): token for key, token in self._hold.tokens}

    @property
    def permits(self) -> list[int]:
        """The numbers of its permits, from 1 on. No other holder of the semaphore has them."""
        return self._hold.permits

    @property
    def valid(self) -> bool:
        """False after a loss, after the release, and in the child of a fork. It asks no server."""
        return self.remaining() > 0

    def remaining(self) -> float:
        """The seconds for which the lock lasts even if no renewal succeeds."""
        self._process.warnings.log_all()
        remaining = self._hold.remaining()
        self._notice(remaining == 0)
        return remaining

    def wait_lost(self, timeout: Seconds | None = None) -> bool:
        """Waits for a loss. Returns False if the release or the timeout comes first."""
        limit = _arguments.limit("timeout", timeout)
        return self._process is not _process.current() or self._notice(
            block(self._hold.lost(limit), waits_for_others=limit > 0)
        )

    async def wait_lost_async(self) -> bool:
        """`wait_lost` for asyncio."""
        return self._process is not _process.current() or self._notice(await suspend(self._hold.lost(math.inf)))

    def set_time_limit(self, seconds: Seconds) -> None:
        """Moves the time limit to this time from now, or gives the lock one. Call it when the work has made progress.

        It renews the lock, and returns when the servers have confirmed that. It raises `LockLost` if the lock has
        ended. After `Unavailable`, the limit has moved, and the renewals go on towards it.

        A limit that is moved closer does not shorten `remaining()`. The lock then ends with its present lease.
        """
        with self._naming_errors():
            block(self._hold.set_time_limit(_arguments.duration("time_limit", seconds)))

    async def set_time_limit_async(self, seconds: Seconds) -> None:
        """`set_time_limit` for asyncio."""
        with self._naming_errors():
            await suspend(self._hold.set_time_limit(_arguments.duration("time_limit", seconds)))

    def release(self) -> None:
        """Releases the lock, and raises `LockLost` if it has ended before. Further calls do nothing.

        While a cancellation, an exit or a `KeyboardInterrupt` is under way, it only logs the loss.
        """
        stopwatch = None
        try:
            shutdown, is_lost, stopwatch = _shutdown.under_way(), self._has_ended(), self._take_stopwatch()
            block(self._begin_release())
        except (LockLost, Unavailable) as error:
            is_lost = isinstance(error, LockLost)
            self._report(error, shutdown)
        except BaseException:
            self._abandon()
            raise
        finally:
            if stopwatch:
                stopwatch.report("lost" if is_lost else "released")

    @ending
    async def release_async(self) -> None:
        """`release` for asyncio. The lock is also released if the task is cancelled, even before its first step."""
        stopwatch = None
        try:
            shutdown, is_lost, stopwatch = _shutdown.under_way(), self._has_ended(), self._take_stopwatch()
            await suspend(self._begin_release(), must_finish=True)
        except (LockLost, Unavailable) as error:
            is_lost = isinstance(error, LockLost)
            self._report(error, shutdown)
        except BaseException:
            self._abandon()
            raise
        finally:
            if stopwatch:
                stopwatch.report("lost" if is_lost else "released")

    async def __aenter__(self) -> Held:
        return self

    @ending
    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            self._hold.note_exit(kind)
            await self.release_async()
        except LockLost:
            if kind is None:
                raise

    def _exit(self, kind: type[BaseException] | None) -> None:
        try:
            self._hold.note_exit(kind)
            self.release()
        except LockLost:
            # A loss does not hide the exception of the work.
            if kind is None:
                raise

    def _remember(self) -> None:
        self._process.holds.add(self._hold)
        if len(self._process.holds) > self._process.most_holds:
            self._process.forget_ended_holds()
        for holder in self._holders:
            self._process.holders.setdefault(holder, self._hold)

    def _take_stopwatch(self) -> Stopwatch | None:
        if self._unreported and self._process is _process.current():
            with suppress(IndexError):
                return self._unreported.pop()
        return None

    def _notice(self, is_lost: bool) -> bool:
        if is_lost and not self._early_release and (stopwatch := self._take_stopwatch()):
            stopwatch.report("lost")
        return is_lost

    def _forget(self) -> None:
        self._unreported.clear()
        self._leave_process()

    def _leave_process(self) -> None:
        self._process.holds.discard(self._hold)
        for holder in self._holders:
            if self._process.holders.get(holder) is self._hold:
                self._process.holders.pop(holder, None)

    def _has_ended(self) -> bool:
        """Whether it has ended before the present release."""
        return not self._early_release and self._hold.remaining() == 0

    def _release_early(self) -> None:
        """Sends the release at once, since a signal handler could keep `release_async` from its first step."""
        if self._hold.remaining() > 0:
            self._early_release = self._hold.release()
        self._leave_process()

    def _begin_release(self) -> _native.Call[object]:
        try:
            early, self._early_release = self._early_release, None
            return early or self._hold.release()
        finally:
            self._forget()

    def _abandon(self) -> None:
        """Releases the lock in the background, unless it belongs to the parent process."""
        with suppress(LockLost):
            self._process.finish_in_background(self._begin_release())

    @contextmanager
    def _naming_errors(self) -> Iterator[None]:
        """For a call that moves the time limit."""
        try:
            yield
        except LockLost as error:
            self._notice(True)
            raise LockLost(self._describe_loss(error)) from None
        except Unavailable as error:
            error.args = (f"{self._names()}: the time limit has moved, but no renewal has confirmed it yet: {error}",)
            raise

    def _names(self) -> str:
        return ", ".join(map(repr, self.tokens))

    def _describe_loss(self, error: LockLost) -> str:
        if self._hold.is_at_time_limit():
            return f"{self._names()}: the lock has ended at its time limit"
        if self._hold.is_lost_in_failover():
            return f"{self._names()}: the lock was lost: Redis has failed over, so it could not be renewed"
        return f"{self._names()}: {'the lock was revoked' if self._hold.is_revoked() else error}"

    def _report(self, error: LockLost | Unavailable, shutdown: str | None) -> None:
        if isinstance(error, LockLost):
            loss = self._describe_loss(error)
            if not shutdown:
                raise LockLost(loss) from None
            _shutdown.log_loss(loss, shutdown)
            return
        # The work was protected to its end.
        message = "%s: the release has failed, and is repeated in the background. The lock ends within %d s: %s"
        log.warning(message, self._names(), math.ceil(self._hold.lasts), error)

    # `copy.copy` would otherwise call `__reduce__`.
    def __copy__(self) -> Held:
        other = type(self).__new__(type(self))
        for name in Held.__slots__:
            setattr(other, name, getattr(self, name))
        return other

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "an everlock.Held can't be pickled or deep-copied, since only its own process renews and releases it: "
            "pass its token, or pass the Client and acquire the lock in the other process"
        )

    def __repr__(self) -> str:
        return f"<everlock.Held {self.tokens} valid={self._hold.remaining() > 0}>"
