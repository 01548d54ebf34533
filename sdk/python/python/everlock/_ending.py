"""Coroutines that end a lock or a client, also if their task is cancelled before its first step.

Such a task throws `CancelledError` into a coroutine that has not begun, so no line of a plain `async def` runs. The
classes here stand in for the function and for its coroutine. Each gives the type of the original as its `__class__`,
since `inspect` and `unittest.mock` accept no other, and a program may await only what `inspect.iscoroutine` accepts.
"""

import functools
import inspect
from collections.abc import Callable, Coroutine, Generator
from types import CoroutineType, FunctionType, MethodType
from typing import Any, cast

from . import _shutdown
from ._errors import LockLost
from ._warnings import log

Method = Callable[..., Coroutine[Any, Any, None]]


def ending[M: Method](method: M) -> M:
    """Decorates an `async def` that begins its work before its first wait, and whose work outlives a cancellation."""
    return cast(M, _EndingMethod(method))


def exiting[M: Method](method: M) -> M:
    """`ending` for `__aexit__`. The call runs the object's `_release_early`, which must bear a repetition."""
    return cast(M, _ExitingMethod(method))


class AsyncMethod:
    """Passes for an `async def`, so that a subclass can act at the call, before the coroutine's first step."""

    def __init__(self, method: Callable[..., Coroutine[Any, Any, Any]]) -> None:
        self._method = method
        functools.update_wrapper(self, method)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return FunctionType

    def __getattr__(self, name: str) -> object:
        return getattr(self._method, name)

    def __reduce__(self) -> str:
        """A function is copied and pickled by its name."""
        return self._method.__qualname__

    def __get__(self, instance: object, _: type | None = None) -> object:
        return self if instance is None else MethodType(self, instance)

    def __call__(self, /, *args: object, **kwargs: object) -> object:
        return self._method(*args, **kwargs)


class _EndingMethod(AsyncMethod):
    def __call__(self, /, *args: object, **kwargs: object) -> _Ending:
        # With `gather`, the coroutine runs in another task, which does not see the exception of this one.
        if shutdown := _shutdown.under_way():
            coroutine: Any = self._log_a_loss(shutdown, args, kwargs)
            # Tasks and warnings show these names.
            coroutine.__name__, coroutine.__qualname__ = self._method.__name__, self._method.__qualname__
            return _Ending(coroutine)
        return _Ending(self._method(*args, **kwargs))

    async def _log_a_loss(self, shutdown: str, args: tuple[object, ...], kwargs: dict[str, object]) -> None:
        try:
            await self._method(*args, **kwargs)
        except LockLost as loss:
            _shutdown.log_loss(loss, shutdown)


class _ExitingMethod(_EndingMethod):
    def __call__(self, /, *args: Any, **kwargs: object) -> _Ending:
        try:
            args[0]._release_early()
        except BaseException:
            # A signal handler has raised it.
            args[0]._release_early()
            raise
        return super().__call__(*args, **kwargs)


class _Ending(Coroutine[Any, Any, None]):
    """If it is closed or dropped before its first step, it begins nothing: the work under the lock may go on."""

    def __init__(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self._coroutine = coroutine

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return CoroutineType

    def __getattr__(self, name: str) -> object:
        return getattr(object.__getattribute__(self, "_coroutine"), name)

    def __repr__(self) -> str:
        return repr(self._coroutine)

    def __await__(self) -> Generator[Any, Any]:
        return self._coroutine.__await__()

    # For `yield from` in a generator with `types.coroutine`.
    __iter__ = __await__

    def send(self, value: object) -> object:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> object:
        is_closed = error[0] is GeneratorExit or isinstance(error[0], GeneratorExit)
        if not is_closed and inspect.getcoroutinestate(self._coroutine) == inspect.CORO_CREATED and not self._begin():
            # This only raises the error.
            return super().throw(*error)
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    def _begin(self) -> bool:
        """Takes the first step, and returns whether the coroutine waits. Its errors don't replace the cancellation."""
        try:
            self._coroutine.send(None)
        except StopIteration:
            return False
        except Exception as error:
            log.warning("%s was cancelled, and has failed: %s", self.__qualname__, error)
            return False
        return True
