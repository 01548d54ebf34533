"""The text before each name of a client."""

import functools
import os

from ._arguments import optional_text
from ._process import log


def prefix_of(setting: object) -> str:
    """It is empty, or ends with a colon. Following the variable would split locks that are in use."""
    prefix = optional_text("prefix", setting)
    if prefix is None and os.environ.get("EVERLOCK_PREFIX", "").strip():
        _warn_once()
    return f"{prefix}:" if prefix and prefix.strip() else ""


@functools.cache
def _warn_once() -> None:
    log.warning(
        "this client ignores EVERLOCK_PREFIX, so it shares no lock with clients that follow it. Give the Client a "
        'prefix, or prefix="" to keep your locks. A new prefix changes all locks: stop the clients without it first'
    )
