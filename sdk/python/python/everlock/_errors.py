"""The exceptions. Bad arguments raise `TypeError` or `ValueError` instead."""


class EverlockError(Exception):
    """The base of everlock's exceptions."""


class Contended(EverlockError):
    """Others held the lock until the wait ended."""


class Unavailable(EverlockError):
    """Too few Redis servers can grant locks at present, or this client is overloaded."""

    # Whether a server may only have been slow.
    _is_stall = False


class LockLost(EverlockError):
    """The lock ended before its release, so another holder may have worked at the same time."""


class ConfigurationError(EverlockError):
    """The servers can't be used as they are set up. The message has the remedy."""
