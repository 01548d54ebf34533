"""The decorator for a job that one of several workers runs."""

import functools
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, overload

from ._errors import Contended
from ._lock import Lock
from ._warnings import log


class Once:
    def __init__(self, lock_for: Callable[..., Lock]) -> None:
        self._lock_for = lock_for

    @overload
    def __call__[**P, T](
        self, job: Callable[P, Coroutine[Any, Any, T]]
    ) -> Callable[P, Coroutine[Any, Any, T | None]]: ...

    @overload
    def __call__[**P, T](self, job: Callable[P, T]) -> Callable[P, T | None]: ...

    def __call__(self, job: Callable[..., Any]) -> Callable[..., Any]:
        if not callable(job) or inspect.isgeneratorfunction(job) or inspect.isasyncgenfunction(job):
            raise TypeError("job must be a function, and no generator, which would run after the release")

        # An `ExitStack` could be interrupted by a signal before it has released the lock.
        def run(*args: object, **kwargs: object) -> object:
            has_begun = False
            try:
                with self._lock_for(*args, **kwargs):
                    has_begun = True
                    if inspect.iscoroutine(result := job(*args, **kwargs)):
                        result.close()
                        raise TypeError("job returns a coroutine, which would run after the release: use `async def`")
            except Contended as error:
                if has_begun:
                    raise
                log.info("a job is skipped: %s", error)
                return None
            return result

        async def run_async(*args: object, **kwargs: object) -> object:
            has_begun = False
            try:
                async with self._lock_for(*args, **kwargs):
                    has_begun = True
                    return await job(*args, **kwargs)
            except Contended as error:
                if has_begun:
                    raise
                log.info("a job is skipped: %s", error)
                return None

        return functools.wraps(job)(run_async if inspect.iscoroutinefunction(job) else run)
