"""Locks that one process takes and another releases."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from . import _native, _process, _shutdown
from ._advice import end_of, name_ended_wait
from ._arguments import Seconds, duration, limit, options, text
from ._ending import ending
from ._errors import EverlockError, LockLost
from ._process import Connection
from ._waiting import block, suspend

# The owner id, the token and the seconds of validity.
_Granted = tuple[str, int, float]


@dataclass(frozen=True, kw_only=True)
class ManualGrant:
    """A lock that nothing renews. Later releases may add fields."""

    owner: str
    """New for each acquisition. Whoever knows it can extend and release the lock."""
    token: int
    """The fencing token, which is higher for each later holder."""
    validity: float
    """The seconds for which the lock lasts, from the return of the call."""


class ManualLocks:
    """The calls of `Client.manual`. Nothing renews such a lock, and nothing tells its holder of a loss."""

    def __init__(self, connection: Connection, key_of: Callable[[str], str]) -> None:
        self._connection = connection
        self._key_of = key_of

    def acquire(
        self, name: str, *, lease: Seconds, wait: Seconds | None = None, fifo: bool = False, note: str | None = None
    ) -> ManualGrant:
        """Waits for the lock, which then lasts for the lease. Raises `Contended` after `wait`, and 0 tries once."""
        call = None
        grants: list[_Granted] = []
        try:
            with self._naming_errors(name, limit("wait", wait)):
                call = self._acquire(name, lease, wait, fifo, note)
                owner, token, validity = block(call, wait != 0, kept=grants)
            return ManualGrant(owner=owner, token=token, validity=validity)
        except BaseException:
            self._undo(name, call, grants)
            raise

    async def acquire_async(
        self, name: str, *, lease: Seconds, wait: Seconds | None = None, fifo: bool = False, note: str | None = None
    ) -> ManualGrant:
        """`acquire` for asyncio."""
        call = None
        grants: list[_Granted] = []
        try:
            with self._naming_errors(name, limit("wait", wait)):
                call = self._acquire(name, lease, wait, fifo, note)
                owner, token, validity = await suspend(call, kept=grants)
            return ManualGrant(owner=owner, token=token, validity=validity)
        except BaseException:
            self._undo(name, call, grants)
            raise

    def extend(self, name: str, owner: str, *, lease: Seconds) -> float:
        """Makes the lock last for at least the lease from now, and returns the seconds of its validity.

        Raises `LockLost` if this owner does not hold it. After `Unavailable`, only the earlier validity is certain.
        """
        with self._naming_errors(name):
            return block(self._extend(name, owner, lease))

    async def extend_async(self, name: str, owner: str, *, lease: Seconds) -> float:
        """`extend` for asyncio."""
        with self._naming_errors(name):
            return await suspend(self._extend(name, owner, lease))

    def release(self, name: str, owner: str) -> None:
        """Frees the lock. Raises `LockLost` if this owner does not hold it.

        After `Unavailable`, the lock may stay until its lease ends, unless you repeat the call.
        While a cancellation, an exit or a `KeyboardInterrupt` is under way, it only logs a loss.
        """
        try:
            shutdown = _shutdown.under_way()
            with self._naming_errors(name):
                block(self._release(name, owner))
        except LockLost as loss:
            if not shutdown:
                raise
            _shutdown.log_loss(loss, shutdown)
        except EverlockError:
            raise
        except BaseException:
            self._abandon(name, owner)
            raise

    @ending
    async def release_async(self, name: str, owner: str) -> None:
        """`release` for asyncio. The lock is also released if the task is cancelled, even before its first step."""
        call = None
        try:
            with self._naming_errors(name):
                call = self._release_in_background(name, owner)
                await suspend(call, must_finish=True)
        except BaseException:
            if call is None:
                self._abandon(name, owner)
            raise

    def _acquire(self, name: str, lease: object, wait: object, fifo: object, note: object) -> _native.Call[_Granted]:
        fields = options(duration("lease", lease), None, None, None, fifo, note)
        request, seconds = _native.Request([self._key_of(name)], None, fields), limit("wait", wait)
        return self._connection.client().acquire_manually(request, seconds)

    def _extend(self, name: str, owner: str, lease: object) -> _native.Call[float]:
        arguments = self._key_of(name), text("owner", owner), duration("lease", lease)
        return self._connection.client().extend_manually(*arguments)

    def _release(self, name: str, owner: str) -> _native.Call[object]:
        arguments = self._key_of(name), text("owner", owner)
        return self._connection.client().release_manually(*arguments)

    def _release_in_background(self, name: str, owner: str) -> _native.Call[object]:
        _process.current().finish_in_background(call := self._release(name, owner))
        return call

    def _undo(self, name: str, call: _native.Call[_Granted] | None, grants: list[_Granted]) -> None:
        """After an exception, the caller has no owner id, so nobody else could release the lock."""
        if call:
            call.cancel()
        for owner, _, _ in grants:
            self._abandon(name, owner)

    def _abandon(self, name: str, owner: str) -> None:
        """Sends a release that an exception may have prevented. That may also be the error of a wrong argument."""
        with suppress(TypeError, ValueError):
            self._release_in_background(name, owner)

    @contextmanager
    def _naming_errors(self, name: str, wait: float = 0) -> Iterator[None]:
        end = end_of(wait)
        try:
            yield
        except EverlockError as error:
            name_ended_wait(error, "wait", end)
            error.args = (f"{self._key_of(name)!r}: {error}",)
            raise
