"""A named lock, which threads and tasks may share."""

import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from types import FrameType
from typing import Any, NoReturn

from . import _arguments, _native, _process
from ._advice import end_of, name_ended_wait, name_period
from ._arguments import Seconds
from ._callers import Caller, caller
from ._ending import ending
from ._errors import Contended, EverlockError
from ._events import OnEvent, Stopwatch
from ._held import Held
from ._origins import Acquisitions, Choices, Origin
from ._process import Connection
from ._waiting import block, suspend


class Lock(_native.LockBase, AbstractAsyncContextManager[Held, None]):
    """A lock for `with` and `async with`, with the methods of `threading.Lock`. It is not reentrant."""

    # For src/exits.rs, where an import could run Python code.
    _present_frame = staticmethod(sys._getframe)

    def __init__(
        self,
        connection: Connection,
        names: list[str],
        request: _native.Request,
        wait: float,
        on_event: OnEvent | None = None,
        prefix: str = "",
        is_job: bool = False,
    ) -> None:
        self._connection = connection
        self._name = names[0]
        self._names = names
        self._request = request
        self._wait = wait
        self._on_event = on_event
        self._prefix = prefix
        self._is_job = is_job
        self._open = Acquisitions()

    def hold(self) -> Held:
        """Acquires the lock, or raises `Contended`. Any thread or task may release the result, also by `with`."""
        attempt = _Attempt(self, self._wait, caller())
        try:
            return attempt.take(block(attempt.call, attempt.waits))
        except BaseException as error:
            attempt.call.cancel()
            attempt.fail(error)
            raise

    async def hold_async(self) -> Held:
        """`hold` for asyncio."""
        return await self._take_async(self._wait, caller())

    def acquire(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """Returns whether the lock was acquired. Without a timeout, the lock's `wait` applies."""
        attempt = _Attempt(self, self._wait_for(blocking, timeout), who := caller(), setting=_setting_of(timeout))
        try:
            self._open.add_acquired(attempt.take(block(attempt.call, attempt.waits)), who)
        except Contended as error:
            attempt.fail(error)
            self._open.note_refusal(who)
            return False
        except BaseException as error:
            attempt.call.cancel()
            attempt.fail(error)
            self._open.note_refusal(who)
            raise
        return True

    async def acquire_async(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """`acquire` for asyncio."""
        wait = self._wait_for(blocking, timeout)
        try:
            await self._take_async(wait, caller(), keep=self._open.add_acquired, setting=_setting_of(timeout))
        except Contended:
            return False
        return True

    def release(self) -> None:
        """Releases the caller's acquisition, or else an `acquire` of another caller. May raise `LockLost`."""
        choices: Choices = []
        try:
            self._open.end_acquired(self._name, choices).release()
        except BaseException:
            self._open.abandon(self._name, choices)
            raise

    @ending
    async def release_async(self) -> None:
        """`release` for asyncio."""
        choices: Choices = []
        try:
            await self._open.end_acquired(self._name, choices).release_async()
        except BaseException:
            self._open.abandon(self._name, choices)
            raise

    def locked(self) -> bool:
        """Asks the servers whether any process holds the name."""
        return bool(block(self._connection.client().status(self._name))["holders"])

    def __enter__(self) -> Held:
        origin = Origin(sys._getframe(1), caller())
        attempt = _Attempt(self, self._wait, origin.caller)
        try:
            return attempt.take(block(attempt.call, attempt.waits), origin)
        except BaseException as error:
            attempt.call.cancel()
            attempt.fail(error)
            raise

    def _exit(self, frame: FrameType, kind: type[BaseException] | None) -> None:
        self._open.end_with(frame)._exit(kind)

    def __aenter__(self) -> Coroutine[Any, Any, Held]:
        origin = Origin(sys._getframe(1), caller())
        return self._take_async(self._wait, origin.caller, origin)

    def __aexit__(self, kind: type[BaseException] | None, *_: object) -> Coroutine[Any, Any, None]:
        own = None
        try:
            own = self._open.of_frame(sys._getframe(1))
            held = self._open.end_with(sys._getframe(1))
            held._hold.note_exit(kind)
            held._release_early()
            return held.__aexit__(kind)
        except BaseException:
            if own := own or self._open.of_frame(sys._getframe(1)):
                own._abandon()
                self._open.pop(own, None)
            raise

    async def _take_async(
        self,
        wait: float,
        who: Caller,
        origin: Origin | None = None,
        keep: Callable[[Held, Caller], None] | None = None,
        stopwatch: Stopwatch | None = None,
        setting: str = "wait",
    ) -> Held:
        """`keep` runs here, so that an exception in it releases the lock."""
        attempt = _Attempt(self, wait, who, stopwatch, setting)
        try:
            held = attempt.take(await suspend(attempt.call), origin)
            if keep:
                keep(held, who)
            return held
        except BaseException as error:
            attempt.call.cancel()
            attempt.fail(error)
            raise

    def _stopwatch(self) -> Stopwatch | None:
        return None if self._on_event is None else Stopwatch(self._on_event, self._name.removeprefix(self._prefix))

    def _wait_for(self, blocking: bool, timeout: Seconds | None) -> float:
        if timeout in (-1, None):
            return self._wait if blocking else 0.0
        if not blocking:
            raise ValueError("timeout needs blocking=True")
        if self._is_job and timeout:
            raise ValueError("period can't be combined with timeout: remove timeout")
        wait = _arguments.limit("timeout", timeout)
        if wait > threading.TIMEOUT_MAX:
            raise OverflowError("timeout is too large: use -1 for no limit")
        return wait

    # `copy.copy` would otherwise call `__reduce__`.
    def __copy__(self) -> Lock:
        other = type(self).__new__(type(self))
        vars(other).update(vars(self))
        return other

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "an everlock.Lock can't be pickled or deep-copied, since its acquisitions belong to one process: "
            "pass the Client and the name, and make the lock in the other process"
        )

    def __repr__(self) -> str:
        state = "locked" if self._open.is_locked() else "unlocked"
        return f"<{state} everlock.Lock object {self._name!r} at {id(self):#x}>"


def _setting_of(timeout: Seconds | None) -> str:
    """The name of the argument that limits an `acquire`."""
    return "wait" if timeout in (-1, None) else "timeout"


class _Attempt:
    """One request for a lock.

    A signal handler may raise after any call. So each method that acquires has its own `try` up to its `return`, and
    cancels the native call before it runs any Python function.
    """

    def __init__(
        self, lock: Lock, wait: float, who: Caller, stopwatch: Stopwatch | None = None, setting: str = "wait"
    ) -> None:
        """A caller that may try again passes the `stopwatch` of its whole wait, and reports the refusal itself.

        `setting` is the user's name for the wait.
        """
        self.waits = wait > 0
        self._setting, self._end = setting, end_of(wait)
        self._lock = lock
        self._held: Held | None = None
        self._origin: Origin | None = None
        self._holders: list[object] = [(lock._connection.key, who, name) for name in lock._names]
        own = next(filter(None, map(_process.current().holders.get, self._holders)), None)
        self._stopwatch = None if lock._on_event is None else stopwatch or lock._stopwatch()
        self._is_only_try = stopwatch is None
        # This comes last: a traceback would keep the call, and so its lock.
        self.call = lock._connection.client().acquire(lock._request, wait, own)

    def take(self, hold: _native.Hold, origin: Origin | None = None) -> Held:
        self._held = held = Held(hold, self._holders, self._lock._prefix)
        held._remember()
        if origin:
            self._origin = origin
            self._lock._open[held] = origin
        if self._stopwatch:
            held._unreported.append(self._stopwatch)
            self._stopwatch.report_grant(hold.token)
        return held

    def fail(self, error: BaseException) -> None:
        if self._held:
            if self._origin:
                self._lock._open.pop(self._held, None)
            else:
                # An enclosing `with` may have got it back, and must stay open.
                self._lock._open.end(self._held)
            self._held._forget()
        if isinstance(error, EverlockError):
            if self._lock._is_job:
                name_period(error)
            name_ended_wait(error, self._setting, self._end)
            error.args = (f"{', '.join(map(repr, self._lock._names))}: {error}",)
            if self._stopwatch and self._is_only_try:
                self._stopwatch.report_refusal(error)


class RwLock:
    """A lock for many readers or one writer. A waiting writer keeps new readers out."""

    def __init__(self, reader: Lock, writer: Lock) -> None:
        self._reader = reader
        self._writer = writer

    def read(self) -> Lock:
        """The lock that readers share."""
        return self._reader

    def write(self) -> Lock:
        """The lock of the one writer."""
        return self._writer
