"""Passes the library's warnings to `logging`, each with the time at which it happened.

A call of the package logs those that are there. The library's thread calls no Python, so a watcher looks for the rest.

Invariants:
- No caller waits for the watcher, since a handler of `logging` may take locks.
- The watcher runs no handler during a fork or after the exit has begun. It could leave the lock of a stream locked.
- `threading` shows a thread only while it logs, since a program may wait for all of its threads.
"""

import _thread
import logging
import sys
import threading
from contextlib import suppress

from . import _native

log = logging.getLogger("everlock")

_LOOK_EVERY = 0.25
# A call that is under way has these seconds to log a warning in its own thread and context.
_LEFT_TO_CALLS = 0.25
# A fork and the exit wait this long for a handler.
_HANDLER_WITHIN = 1.0


class Warnings:
    """Those of one process."""

    def __init__(self, runtime: _native.Runtime) -> None:
        self._runtime = runtime
        self._is_watched = False
        self._has_ended = False
        self._forking_threads: set[int] = set()
        self._logging: _thread.LockType | None = None

    def log_all(self) -> None:
        while (line := self._runtime.next_warning()) is not None:
            if log.isEnabledFor(logging.WARNING):
                path, number, function, _ = log.findCaller()
                record = log.makeRecord(log.name, logging.WARNING, path, number, "%s", (line.text,), None, function)
                age = line.age()
                record.created -= age
                record.msecs = float(int(record.created % 1 * 1000))
                record.relativeCreated -= age * 1000
                log.handle(record)

    def watch(self) -> None:
        """Starts the watcher, unless it runs. Without one, the next call logs the warnings."""
        if self._is_watched:
            return
        self._is_watched = True
        if _is_patched_by_gevent():
            self._watch_in_gevent()
        elif _is_patched_by_eventlet():
            self._watch_in_eventlet()
        else:
            self._logging = _thread.allocate_lock()
            # The interpreter may be ending, or the system may have no thread left.
            with suppress(RuntimeError):
                _thread.start_new_thread(self._watch_in_thread, (self._logging,))

    def before_fork(self) -> None:
        self._forking_threads.add(_thread.get_ident())
        self._await_handlers()

    def after_fork(self) -> None:
        self._forking_threads.discard(_thread.get_ident())

    def end(self) -> None:
        """Ends the watcher, and logs what is left."""
        self._has_ended = True
        self._await_handlers()
        self.log_all()

    def _await_handlers(self) -> None:
        if self._logging and self._logging.acquire(timeout=_HANDLER_WITHIN):
            self._logging.release()

    def _is_due(self) -> bool:
        return not self._has_ended and not self._forking_threads and self._runtime.has_warning(_LEFT_TO_CALLS)

    def _watch_in_thread(self, logging_lock: _thread.LockType) -> None:
        def log_and_unlock() -> None:
            try:
                self.log_all()
            finally:
                logging_lock.release()

        # Tests may replace `time.sleep`.
        never = _thread.allocate_lock()
        never.acquire()
        while not never.acquire(timeout=_LOOK_EVERY) and not self._has_ended and logging_lock.acquire():
            if is_patched():
                # The handlers now belong to the hub of another thread.
                self._is_watched = False
                logging_lock.release()
                return
            if not self._is_due():
                logging_lock.release()
                continue
            try:
                # In the present thread, `logging` would add an entry to `threading` that never ends.
                threading.Thread(target=log_and_unlock, name="everlock-warnings", daemon=True).start()
            except RuntimeError:
                logging_lock.release()

    def _watch_in_gevent(self) -> None:
        import gevent

        # The timer keeps no loop alive. Handlers of `logging` may block, which the hub itself must not do.
        timer = gevent.get_hub().loop.timer(_LOOK_EVERY, _LOOK_EVERY, ref=False)
        timer.start(lambda: self._is_due() and gevent.spawn(self.log_all))

    def _watch_in_eventlet(self) -> None:
        import eventlet

        def watch() -> None:
            while not self._has_ended:
                eventlet.sleep(_LOOK_EVERY)
                if self._is_due():
                    eventlet.spawn_n(self.log_all)

        eventlet.spawn_n(watch)


def is_patched() -> bool:
    """Whether the program runs in greenlets."""
    return _is_patched_by_gevent() or _is_patched_by_eventlet()


def _is_patched_by_gevent() -> bool:
    # Another thread may be importing the module.
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return bool(is_patched and (is_patched("socket") or is_patched("threading")))


def _is_patched_by_eventlet() -> bool:
    is_patched = getattr(sys.modules.get("eventlet.patcher"), "is_monkey_patched", None)
    return bool(is_patched and (is_patched("socket") or is_patched("thread")))
