"""Locks with the calls and the errors of redis-py's `Lock`. Only the line that makes the lock changes:

    locks = Locks(everlock.Client(url, global_prefix=""))
    lock = locks.lock("sync", timeout=120, blocking_timeout=5)  # was: redis_client.lock(…)

docs/guides/switching.md lists the differences.
"""

from __future__ import annotations

import asyncio
import math
import sys
import time
from collections.abc import Coroutine
from contextvars import ContextVar
from decimal import Decimal
from numbers import Real
from types import FrameType
from typing import Any, Literal, NoReturn, cast

from . import _arguments, _lock, _native
from ._arguments import Seconds
from ._callers import Caller, caller
from ._client import Client
from ._ending import AsyncMethod, ending, exiting
from ._errors import Contended, EverlockError, LockLost, Unavailable
from ._held import Held
from ._imports import finish_imports
from ._origins import Choices, Origin
from ._ownership import Ownership
from ._plain_keys import check_plain_keys
from ._reports import Status
from ._waiting import block, suspend
from ._warnings import log

try:
    from redis import exceptions
except ModuleNotFoundError as missing:
    if missing.name != "redis":
        raise
    raise ModuleNotFoundError(
        "everlock.redis_py raises the errors of redis-py, which is not installed: run `pip install redis`,"
        " or install everlock with its extra, as everlock[redis]",
        name="redis",
    ) from None

__all__ = ["AsyncLock", "AsyncLocks", "Lock", "Locks"]

_Name = str | bytes | memoryview

_MANUAL = "To let another process release a lock, use `acquire` and `release` of `everlock.Client.manual`"
# The seconds for which a call is repeated if a server does not answer in time. redis-py waits for such a server, too.
_STALL = 5.0
_STALL_STEP = 0.05
# The seconds that the client gets to remove the key of an attempt which the server has executed late.
_UNDO = 1.0

# The task that has called a method of an `AsyncLock`. With `wait_for` or `gather`, another task runs the coroutine.
_calling_task: ContextVar[Caller | None] = ContextVar("everlock.redis_py", default=None)


class _NotingCaller(AsyncMethod):
    def __call__(self, /, *args: object, **kwargs: object) -> object:
        _calling_task.set(caller())
        return super().__call__(*args, **kwargs)


def _noting_caller[M](method: M) -> M:
    return cast(M, _NotingCaller(cast(Any, method)))


def _outlasts(error: Unavailable, started: float) -> bool:
    """Whether the call that has met this error should be repeated."""
    return error._is_stall and time.monotonic() < started + _STALL


def _move_outlasts(started: float) -> bool:
    """A move of the time limit is repeated in any outage, since no renewal counts for two seconds after a restart."""
    return time.monotonic() < started + _STALL


class _Tries:
    """Decides whether a failed `acquire` tries again."""

    SETTING = "blocking_timeout"

    def __init__(self, lock: _lock.Lock, wait: float) -> None:
        self.stopwatch = lock._stopwatch()
        # For how long the next attempt may wait.
        self.wait = wait
        self._started = time.monotonic()
        self._end = self._started + wait
        self._has_stalled = False

    def go_on(self, error: BaseException) -> bool:
        if isinstance(error, Unavailable) and _outlasts(error, self._started):
            self._has_stalled, self.wait = True, max(self._end - time.monotonic(), 0.0)
            return True
        # After a stall, the key may be that of our own earlier attempt.
        if isinstance(error, Contended) and self._has_stalled:
            self._has_stalled, self.wait = False, _UNDO
            return True
        if self.stopwatch and isinstance(error, EverlockError):
            self.stopwatch.report_refusal(error)
        return False


class _BaseLock:
    """The arguments, the acquisitions and the errors, which the plain and the asyncio form share."""

    def __init__(
        self,
        client: Client,
        name: _Name,
        timeout: Seconds | None,
        sleep: float,
        blocking: bool,
        blocking_timeout: Seconds | None,
        thread_local: bool,
        raise_on_release_error: bool,
        min_hold: Seconds | None,
    ) -> None:
        self.name = name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.thread_local = bool(thread_local)
        self.raise_on_release_error = raise_on_release_error
        self._client = client
        self._min_hold = min_hold
        self._ownership = Ownership(self.thread_local)
        self._open = self._ownership.sections
        self._made = self._make()

    @property
    def fencing_token(self) -> int | None:
        """Higher for each later holder: send it with each write. It is `None` before `acquire` and after `release`."""
        return held.token if (held := self._ownership.held()) else None

    @property
    def local(self) -> NoReturn:
        """Programs use this attribute of redis-py to pass a lock to another process."""
        raise AttributeError(f"everlock's lock has no `local.token`. {_MANUAL}")

    def _make(self) -> tuple[object, object, _lock.Lock]:
        timeout = (
            None if self.timeout in (None, 0) else _arguments.duration("timeout", _number("timeout", self.timeout))
        )
        fields = _arguments.options(None, self._min_hold, None, timeout, False, None)
        return self.name, self.timeout, self._client._lock(_text_of(self.name), (), None, None, fields)

    def _own_lock(self) -> _lock.Lock:
        """A program may have changed the name or the timeout."""
        name, timeout, lock = self._made
        if name is not self.name or timeout is not self.timeout:
            _, _, lock = self._made = self._make()
        return lock

    def _wait(self, blocking: bool | None, blocking_timeout: Seconds | None, token: object) -> float:
        if token is not None:
            raise ValueError(
                f"token can't be chosen, since two holders with the same one would share the lock. {_MANUAL}"
            )
        if not (self.blocking if blocking is None else blocking):
            return 0.0
        wait = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        return math.inf if wait is None else max(_number("blocking_timeout", wait), 0.0)

    def _take_for_release(self, who: Caller, choices: Choices) -> Held:
        if not (held := self._ownership.end(who, choices)):
            raise self._error(exceptions.LockError, "Cannot release a lock that was not acquired, or is released")
        return held

    def _held_for(self, action: str) -> Held:
        if not (held := self._ownership.held()):
            raise self._error(exceptions.LockError, f"Cannot {action} an unlocked lock")
        if self.timeout is None:
            raise self._error(exceptions.LockError, f"Cannot {action} a lock with no timeout")
        return held

    def _error(self, kind: type[exceptions.LockError], message: str) -> exceptions.LockError:
        return kind(message, lock_name=self.name)  # type: ignore[arg-type]

    def _translate(self, error: LockLost | Unavailable, action: str) -> Exception:
        if isinstance(error, Unavailable):
            return exceptions.ConnectionError(str(error))
        return self._error(exceptions.LockNotOwnedError, f"Cannot {action} a lock that's no longer owned: {error}")

    def _not_acquired(self) -> exceptions.LockError:
        return self._error(exceptions.LockError, "Unable to acquire lock, since another holder has kept it")

    def _after_exit(self, error: exceptions.LockError) -> None:
        if self.raise_on_release_error:
            raise error
        log.warning("%s", error)

    def _check_moved(self, is_moved: object) -> Literal[True]:
        if is_moved is False:
            raise self._error(exceptions.LockNotOwnedError, "Cannot extend a lock that was acquired with no timeout")
        return True

    def __repr__(self) -> str:
        return f"<everlock.redis_py.{type(self).__name__} {self.name!r}>"


class Lock(_native.LockBase, _BaseLock):
    """Behaves like `redis.lock.Lock`. `Locks.lock` makes one."""

    # For src/exits.rs, which has `__exit__`.
    _present_frame = staticmethod(sys._getframe)

    def __enter__(self) -> Lock:
        origin = Origin(sys._getframe(1), who := caller())
        earlier = self._ownership.acquired_by(who)
        try:
            if self.acquire():
                if held := self._ownership.acquired_by(who):
                    self._open[held] = origin
                return self
        except BaseException:
            if (held := self._ownership.acquired_by(who)) is not earlier:
                self._ownership.abandon(who, [held])
            raise
        raise self._not_acquired()

    def _exit(self, frame: FrameType, _: object) -> None:
        self._ownership.end_section(frame, caller())
        try:
            self.release()
        except exceptions.LockError as error:
            self._after_exit(error)

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: Seconds | None = None,
        token: None = None,
    ) -> bool:
        """Returns whether the lock was acquired. Raises `ConnectionError` if the servers can't grant locks."""
        lock, wait, who = self._own_lock(), self._wait(blocking, blocking_timeout, token), caller()
        tries = _Tries(lock, wait)
        while True:
            attempt = _lock._Attempt(lock, tries.wait, who, tries.stopwatch, _Tries.SETTING)
            try:
                self._ownership.keep(attempt.take(block(attempt.call, attempt.waits)), who)
                return True
            except BaseException as error:
                attempt.call.cancel()
                attempt.fail(error)
                if not tries.go_on(error):
                    return _refuse(error)
            time.sleep(_STALL_STEP)

    def release(self) -> None:
        """Raises `LockError` if the lock was not acquired, and `LockNotOwnedError` if it has ended before."""
        choices: Choices = []
        try:
            self._take_for_release(caller(), choices).release()
        except LockLost as error:
            raise self._translate(error, "release") from None
        except BaseException:
            self._ownership.abandon(caller(), choices)
            raise

    def extend(self, additional_time: Seconds, replace_ttl: bool = False) -> Literal[True]:
        """Puts off the end of the lock by this time, or with `replace_ttl`, to this time from now."""
        return self._move(self._held_for("extend"), "extend", additional_time, not replace_ttl)

    def reacquire(self) -> Literal[True]:
        """Puts off the end of the lock to its `timeout` from now."""
        return self._move(self._held_for("reacquire"), "reacquire", self.timeout, False)

    def owned(self) -> bool:
        """Whether this object holds the lock. It asks no server."""
        held = self._ownership.held()
        return held is not None and held.valid

    def locked(self) -> bool:
        """Asks the servers whether any process holds the lock."""
        started = time.monotonic()
        while True:
            try:
                return _is_locked(self._client.status(_text_of(self.name)))
            except Unavailable as error:
                if not _outlasts(error, started):
                    raise exceptions.ConnectionError(str(error)) from None
            time.sleep(_STALL_STEP)

    def _move(self, held: Held, action: str, seconds: object, adds: bool) -> Literal[True]:
        started = time.monotonic()
        while True:
            try:
                with held._naming_errors():
                    call = _begin_move(held, action, seconds, adds)
                    return self._check_moved(call and block(call))
            except (LockLost, Unavailable) as error:
                if isinstance(error, LockLost) or not _move_outlasts(started):
                    raise self._translate(error, action) from None
            time.sleep(_STALL_STEP)
            # The limit has moved, and only its confirmation is missing.
            seconds, adds = 0, True

    # `copy.copy` can't copy the native base.
    def __copy__(self) -> Lock:
        other = type(self).__new__(type(self))
        vars(other).update(vars(self))
        return other


class AsyncLock(_BaseLock):
    """Behaves like `redis.asyncio.lock.Lock`. `AsyncLocks.lock` makes one."""

    async def __aenter__(self) -> AsyncLock:
        if await self.acquire():
            return self
        raise self._not_acquired()

    def _release_early(self) -> None:
        if held := self._ownership.held():
            held._release_early()

    @exiting
    async def __aexit__(self, *_: object) -> None:
        try:
            await self.release()
        except exceptions.LockError as error:
            self._after_exit(error)

    @_noting_caller
    async def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: Seconds | None = None,
        token: None = None,
        *,
        sleep: float | None = None,
    ) -> bool:
        """Returns whether the lock was acquired. Raises `ConnectionError` if the servers can't grant locks."""
        lock, wait = self._own_lock(), self._wait(blocking, blocking_timeout, token)
        who, tries = _calling_task.get() or caller(), _Tries(lock, wait)
        while True:
            try:
                await lock._take_async(
                    tries.wait, who, keep=self._ownership.keep, stopwatch=tries.stopwatch, setting=_Tries.SETTING
                )
                return True
            except EverlockError as error:
                if not tries.go_on(error):
                    return _refuse(error)
            await asyncio.sleep(_STALL_STEP)

    @ending
    @_noting_caller
    async def release(self) -> None:
        """Raises `LockError` if the lock was not acquired, and `LockNotOwnedError` if it has ended before."""
        choices: Choices = []
        try:
            await self._take_for_release(_calling_task.get() or caller(), choices).release_async()
        except LockLost as error:
            raise self._translate(error, "release") from None
        except BaseException:
            self._ownership.abandon(_calling_task.get() or caller(), choices)
            raise

    def extend(self, additional_time: Seconds, replace_ttl: bool = False) -> Coroutine[Any, Any, Literal[True]]:
        """Puts off the end of the lock by this time, or with `replace_ttl`, to this time from now."""
        return self._move(self._held_for("extend"), "extend", additional_time, not replace_ttl)

    def reacquire(self) -> Coroutine[Any, Any, Literal[True]]:
        """Puts off the end of the lock to its `timeout` from now."""
        return self._move(self._held_for("reacquire"), "reacquire", self.timeout, False)

    async def owned(self) -> bool:
        """Whether this object holds the lock. It asks no server."""
        held = self._ownership.held()
        return held is not None and held.valid

    async def locked(self) -> bool:
        """Asks the servers whether any process holds the lock."""
        started = time.monotonic()
        while True:
            try:
                return _is_locked(await self._client.status_async(_text_of(self.name)))
            except Unavailable as error:
                if not _outlasts(error, started):
                    raise exceptions.ConnectionError(str(error)) from None
            await asyncio.sleep(_STALL_STEP)

    async def _move(self, held: Held, action: str, seconds: object, adds: bool) -> Literal[True]:
        started = time.monotonic()
        while True:
            try:
                with held._naming_errors():
                    call = _begin_move(held, action, seconds, adds)
                    return self._check_moved(call and await suspend(call))
            except (LockLost, Unavailable) as error:
                if isinstance(error, LockLost) or not _move_outlasts(started):
                    raise self._translate(error, action) from None
            await asyncio.sleep(_STALL_STEP)
            seconds, adds = 0, True


class _Factory[L: _BaseLock]:
    _kind: type[L]

    def __init__(self, client: Client, *, allow_prefix: bool = False) -> None:
        """Raises `ValueError` if a prefix would keep these locks and those of redis-py from excluding each other.

        A client passes if it has named a global prefix that is not empty. With `allow_prefix`, any client does.
        """
        if not isinstance(client, Client):
            raise TypeError(
                f"client must be an everlock.Client, not {type(client).__name__}:"
                ' make one with everlock.Client(url, global_prefix="")'
            )
        if not _arguments.flag("allow_prefix", allow_prefix):
            check_plain_keys(client, type(self).__name__)
        self._client = client

    def lock(
        self,
        name: _Name,
        timeout: Seconds | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: Seconds | None = None,
        lock_class: None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        min_hold: Seconds | None = None,
    ) -> L:
        """Takes the arguments of redis-py's `lock`. This only checks them; `acquire` or `with` takes the lock.

        Args:
            timeout: The lock ends after this time, unless you extend it. `None` and 0 are no limit.
            sleep: Has no effect, since a release wakes the waiters.
            min_hold: The lock stays for this long, even after a release or the end of the process.
        """
        if lock_class is not None:
            raise TypeError("lock_class is not supported, since such a class sends its own commands: wrap the lock")
        arguments = timeout, sleep, blocking, blocking_timeout, thread_local, raise_on_release_error, min_hold
        return self._kind(self._client, name, *arguments)


class Locks(_Factory[Lock]):
    """Stands in for a `redis.Redis` where a program calls its `lock`."""

    _kind = Lock


class AsyncLocks(_Factory[AsyncLock]):
    """Stands in for a `redis.asyncio.Redis` where a program calls its `lock`."""

    _kind = AsyncLock


def _text_of(name: object) -> str:
    """Redis has the same key for a text, its UTF-8 and a number that reads like it."""
    if isinstance(name, (bytes, bytearray, memoryview)):
        try:
            return bytes(name).decode()
        except UnicodeDecodeError:
            raise ValueError("name must be text or its UTF-8: encode other bytes, such as with hex()") from None
    if isinstance(name, (int, float)) and not isinstance(name, bool):
        return repr(name)
    return _arguments.text("name", name)


def _number(argument: str, value: object) -> float:
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        value = float(value) if isinstance(value, (Real, Decimal)) else value
    if math.isnan(seconds := _arguments.signed_seconds(argument, value)):
        raise ValueError(f"{argument} must be a number of seconds, not nan")
    return seconds


def _refuse(error: BaseException) -> Literal[False]:
    """The result of an `acquire` that has met this error."""
    if isinstance(error, Contended):
        return False
    if isinstance(error, Unavailable):
        raise exceptions.ConnectionError(str(error)) from None
    raise error


def _is_locked(status: Status) -> bool:
    return bool(status.holders) or status.finished


def _begin_move(held: Held, action: str, value: object, adds: bool) -> _native.Call[object] | None:
    """As in redis-py, a time that is not positive leaves the lock as it is. The result is `None` then."""
    seconds = _number("additional_time" if action == "extend" else "timeout", value)
    if adds:
        return held._hold.add_to_time_limit(seconds)
    if seconds > 0:
        return held._hold.set_time_limit(max(seconds, _arguments.SHORTEST_TIME))
    if not held.valid:
        raise LockLost("the lock is lost or released")
    return None


finish_imports()
