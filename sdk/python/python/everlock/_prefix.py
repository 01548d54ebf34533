"""The text before each name of a client.

A client neither corrects a prefix nor follows the variable, since either would split locks that are in use.
"""

import os
import re

from ._arguments import optional_text

# Unicode's white space, and the byte order mark. `\s` also has four separators that are no white space.
_SPACE = r"([^\S\x1c-\x1f]|\ufeff)"
# What a file of settings may leave in a value.
_FLAWS = {
    rf"(\A|{_SPACE})#": "has a comment",
    rf"\A{_SPACE}|{_SPACE}\Z": "begins or ends with white space",
    r"""(?s)\A(["']).*\1\Z""": "is in quotes",
}


def prefix_of(setting: object) -> str:
    """It is empty, or ends with a colon."""
    prefix = optional_text("prefix", setting)
    if not prefix or prefix.isspace():
        return ""
    if flaw := _flaw_of(prefix):
        raise ValueError(
            f'the prefix {prefix!r} {flaw}. To keep the locks that it has had so far, give the Client prefix="" and '
            f"write {prefix + ':'!r} at the start of each name. To correct it instead, first stop all clients that "
            "have it, and wait until their leases have ended"
        )
    return f"{prefix}:"


def check_prefix_variable() -> None:
    """For a client of Redis whose code gives no prefix."""
    variable = os.environ.get("EVERLOCK_PREFIX", "")
    if not variable.strip():
        return
    change = f"give it prefix={variable!r}"
    if flaw := _flaw_of(variable):
        change = f"correct the variable, which {flaw}, and give its value as prefix"
    raise ValueError(
        "EVERLOCK_PREFIX is set, but this client does not follow it, so it would share no lock with clients that do. "
        'To keep its locks, give it prefix="". To share theirs, first stop all clients that run like this one, wait '
        f"until their leases have ended, and then {change}"
    )


def _flaw_of(prefix: str) -> str | None:
    return next((flaw for pattern, flaw in _FLAWS.items() if re.search(pattern, prefix)), None)
