"""Distributed locks on Redis, with fencing tokens. Begin with `Client`."""

from ._client import Client
from ._errors import ConfigurationError, Contended, EverlockError, LockLost, Unavailable
from ._events import LockEvent
from ._held import Held
from ._imports import finish_imports as _finish_imports
from ._lock import Lock, RwLock
from ._manual import ManualGrant, ManualLocks
from ._reports import Holder, LastRun, ListedLock, Status

__all__ = [
    "Client",
    "ConfigurationError",
    "Contended",
    "EverlockError",
    "Held",
    "Holder",
    "LastRun",
    "ListedLock",
    "Lock",
    "LockEvent",
    "LockLost",
    "ManualGrant",
    "ManualLocks",
    "RwLock",
    "Status",
    "Unavailable",
]

_finish_imports()
