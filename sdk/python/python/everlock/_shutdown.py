"""Keeps `LockLost` from replacing an exception that ends a task, a generator or the program."""

import sys

from ._warnings import log


def under_way() -> str | None:
    """The name of such an exception, if the caller runs in a `finally`, an `except` or the end of a `with` for it."""
    error = sys.exc_info()[1]
    if error is not None and not isinstance(error, Exception):
        return type(error).__name__
    # The caller may handle an error of its cleanup. A program can set contexts that form a circle.
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, SystemExit | KeyboardInterrupt) or _cancels_this_task(error):
            return type(error).__name__
        seen.add(id(error))
        error = error.__context__
    return None


def _cancels_this_task(error: BaseException) -> bool:
    """A `TimeoutError` has a cancellation as its context, too, but that one is over."""
    try:
        asyncio = sys.modules["asyncio"]
        return isinstance(error, asyncio.CancelledError) and bool(asyncio.current_task().cancelling())
    except KeyError, AttributeError, RuntimeError:
        # No task runs in this thread.
        return False


def log_loss(loss: object, shutdown: str) -> None:
    """`shutdown` is what `under_way` has returned before the release."""
    log.warning("%s. LockLost is not raised, since it would replace %s", loss, shutdown)
