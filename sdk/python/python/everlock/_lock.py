"""A named lock, which threads and tasks may share."""

from __future__ import annotations

import sys
import threading
from collections.abc import Coroutine
from types import FrameType
from typing import Any, NamedTuple

from . import _arguments, _native
from ._arguments import Seconds
from ._errors import Contended, LockLost
from ._held import Held
from ._process import Connection
from ._waiting import block, suspend


class _Origin(NamedTuple):
    """Where a lock was acquired."""

    # That of a `with` statement is the same at its end, even in a generator that another thread continues.
    frame: FrameType | None
    # The task, greenlet or thread.
    caller: object


def _caller() -> object:
    try:
        return sys.modules["asyncio"].current_task() or threading.get_ident()
    except (KeyError, AttributeError, RuntimeError):
        # asyncio is not imported yet, or does not run in this thread.
        return threading.get_ident()


class Lock:
    """A lock for `with` and `async with`, with the methods of `threading.Lock`. It is not reentrant."""

    def __init__(self, connection: Connection, name: str, request: _native.Request, wait: float) -> None:
        self._connection = connection
        self._name = name
        self._request = request
        self._wait = wait
        self._open: dict[Held, _Origin] = {}

    def hold(self) -> Held:
        """Acquires the lock, or raises `Contended`. Any thread or task may release the result."""
        return Held(block(self._ask(self._wait)))

    async def hold_async(self) -> Held:
        """`hold` for asyncio."""
        return Held(await suspend(self._ask(self._wait)))

    def acquire(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """Returns whether the lock was acquired. Without a timeout, the lock's `wait` applies."""
        wait = self._wait if blocking else 0.0
        if timeout not in (-1, None):
            if not blocking:
                raise ValueError("timeout needs blocking=True")
            wait = _arguments.limit("timeout", timeout)
            if wait > threading.TIMEOUT_MAX:
                raise OverflowError("timeout is too large: use -1 for no limit")
        origin = _Origin(None, _caller())
        try:
            self._open[Held(block(self._ask(wait)))] = origin
        except Contended:
            return False
        return True

    def release(self) -> None:
        """Releases the caller's acquisition, or else the only one of this object. May raise `LockLost`."""
        self._close(None).release()

    def locked(self) -> bool:
        """Asks the servers whether any process holds the name."""
        return bool(block(self._connection.client().status(self._name))["holders"])

    def __enter__(self) -> Held:
        origin = _Origin(sys._getframe(1), _caller())
        held = self.hold()
        self._open[held] = origin
        return held

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            self._close(sys._getframe(1)).release()
        except LockLost:
            # A loss does not hide the exception of the work.
            if kind is None:
                raise

    def __aenter__(self) -> Coroutine[Any, Any, Held]:
        return self._enter_async(_Origin(sys._getframe(1), _caller()))

    def __aexit__(self, kind: type[BaseException] | None, *_: object) -> Coroutine[Any, Any, None]:
        return self._exit_async(self._close(sys._getframe(1)), kind)

    async def _enter_async(self, origin: _Origin) -> Held:
        held = await self.hold_async()
        self._open[held] = origin
        return held

    async def _exit_async(self, held: Held, kind: type[BaseException] | None) -> None:
        try:
            await held.release_async()
        except LockLost:
            if kind is None:
                raise

    def _ask(self, wait: float) -> _native.Call[_native.Hold]:
        return self._connection.client().acquire(self._request, wait)

    def _close(self, frame: FrameType | None) -> Held:
        """Removes the acquisition that this frame, or else this caller, has made last."""
        opened = self._open.copy()
        if len(opened) == 1:
            own = list(opened)
        else:
            caller = _caller()
            own = [held for held, origin in opened.items() if frame and origin.frame is frame]
            own = own or [held for held, origin in opened.items() if origin.caller == caller]
        if own and self._open.pop(own[-1], None) is not None:
            return own[-1]
        if len(opened) > 1:
            raise RuntimeError("several others hold this lock: to release in another thread or task, use hold()")
        raise RuntimeError("release of a lock that this object has not acquired")

    def __repr__(self) -> str:
        return f"<{'locked' if self._open else 'unlocked'} everlock.Lock object {self._name!r} at {id(self):#x}>"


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
