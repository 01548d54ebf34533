"""The exceptions. Bad arguments raise `TypeError` or `ValueError` instead."""


class EverlockError(Exception):
    """The base of everlock's exceptions."""

    # For `LockEvent.reason`.
    _reason = "internal"


class Contended(EverlockError):
    """Others held the lock until the wait ended."""

    holder: str | None = None
    """The note of the holder, or of one of several, if it is known. It is another program's text."""

    _reason = "contended"


class Unavailable(EverlockError):
    """Too few Redis servers can grant locks at present, or this client is overloaded."""

    _reason = "unavailable"
    # Whether a server may only have been slow.
    _is_stall = False


class LockLost(EverlockError):
    """The lock ended before its release, so another holder may have worked at the same time."""

    _reason = "lost"


class ConfigurationError(EverlockError):
    """The servers can't be used as they are set up. The message has the remedy."""

    _reason = "configuration"
