"""The decorator for a job that one of several workers runs."""

import functools
import inspect
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack, ExitStack
from typing import Any, ParamSpec, TypeVar, overload

from ._errors import Contended
from ._lock import Lock

P = ParamSpec("P")
T = TypeVar("T")


class Once:
    def __init__(self, lock: Lock) -> None:
        self._lock = lock

    @overload
    def __call__(self, job: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T | None]]: ...

    @overload
    def __call__(self, job: Callable[P, T]) -> Callable[P, T | None]: ...

    def __call__(self, job: Callable[..., Any]) -> Callable[..., Any]:
        if not callable(job) or inspect.isgeneratorfunction(job) or inspect.isasyncgenfunction(job):
            raise TypeError("job must be a function, and no generator, which would run after the release")

        def run(*args: object, **kwargs: object) -> object:
            with ExitStack() as stack:
                try:
                    stack.enter_context(self._lock)
                except Contended:
                    return None
                result = job(*args, **kwargs)
                if inspect.iscoroutine(result):
                    result.close()
                    raise TypeError("job returns a coroutine, which would run after the release: use `async def`")
                return result

        async def run_async(*args: object, **kwargs: object) -> object:
            async with AsyncExitStack() as stack:
                try:
                    await stack.enter_async_context(self._lock)
                except Contended:
                    return None
                return await job(*args, **kwargs)

        return functools.wraps(job)(run_async if inspect.iscoroutinefunction(job) else run)
