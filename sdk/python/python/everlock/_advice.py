"""The advice of an acquire that an outage has ended. Only Python knows what the caller has named its wait."""

import math
import time

from ._errors import Unavailable

# `src/call.rs` ends a message with it if the outage may end by itself.
_PATIENCE = "To retry for longer, give the Client a patience"


def end_of(wait: float) -> float:
    """When a wait that begins now runs out. A single try has no wait, and lasts for the patience."""
    return time.monotonic() + wait if wait > 0 else math.inf


def name_period(error: BaseException) -> None:
    """For a job, whose patience follows from its period."""
    if isinstance(error, Unavailable) and str(error).endswith(_PATIENCE):
        advice = "A job retries for an eighth of its period, and ten minutes at most"
        error.args = (str(error).removesuffix(_PATIENCE) + advice,)


def name_ended_wait(error: BaseException, setting: str, end: float) -> None:
    """Advises to raise this setting if its wait has run out, since no patience prolongs a wait."""
    if isinstance(error, Unavailable) and str(error).endswith(_PATIENCE) and time.monotonic() >= end:
        advice = f"The call has used up its {setting}. To retry for longer, raise it"
        error.args = (str(error).removesuffix(_PATIENCE) + advice,)
