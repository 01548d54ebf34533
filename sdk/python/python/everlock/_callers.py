"""Tells tasks, greenlets and threads apart. Their numbers can't do that, since a new one may get that of an old one."""

import sys
import threading
import weakref
from typing import Protocol


class Caller(Protocol):
    """It equals no other one, even after its end."""

    def done(self) -> bool:
        """Whether it has ended."""


class Thread:
    """Stands for a thread, or for a greenlet after monkey patching."""

    def __init__(self, life: _Life) -> None:
        self._life = weakref.ref(life)

    def done(self) -> bool:
        return self._life() is None


class _Life:
    """Only the local storage of a thread keeps it, so it ends with that thread."""

    def __init__(self) -> None:
        self.thread = Thread(self)


# By their class, which gevent and eventlet may replace after the import of this module.
_storages: dict[type, threading.local] = {}


def caller() -> Caller:
    """The task, greenlet or thread."""
    try:
        task: Caller | None = sys.modules["asyncio"].current_task()
    except KeyError, AttributeError, RuntimeError:
        # asyncio is not imported yet, or does not run in this thread.
        task = None
    return task or _thread()


def _thread() -> Thread:
    storage = _storages.get(threading.local) or _storages.setdefault(threading.local, threading.local())
    life: _Life | None = getattr(storage, "life", None)
    if life is None:
        life = storage.life = _Life()
    return life.thread
