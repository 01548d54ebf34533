"""What belongs to one process: the library's thread, the connections and the held locks.

The child of a fork begins with none of them. The process id shows a fork, since some servers run no hooks for it.
"""

from __future__ import annotations

import atexit
import os
import sys
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from . import _native
from ._credentials import Calls
from ._settings import Settings
from ._warnings import Warnings

_FEW_HOLDS = 64
_EXIT_WITHIN = 5.0
# A call for which a loop has waited wakes no thread, so the exit looks at it after this many seconds.
_EXIT_SLICE = 0.01


class Process:
    def __init__(self) -> None:
        self.runtime = _native.Runtime()
        self.warnings = Warnings(self.runtime)
        self.credentials = Calls()
        self.clients: dict[Settings, _native.Client] = {}
        self.idle_bells: list[_native.Bell] = []
        # Only a release ends a lock. The garbage collector can't know whether the work goes on.
        self.holds: set[_native.Hold] = set()
        self.most_holds = _FEW_HOLDS
        # The first of them for each client, caller and name.
        self.holders: dict[object, _native.Hold] = {}
        self.unfinished: deque[_native.Call[object]] = deque()

    def finish_in_background(self, call: _native.Call[object]) -> None:
        """Keeps a call, which would end if it were dropped. The exit waits for it."""
        self.unfinished.append(call)
        # Another thread may remove the same call.
        with suppress(IndexError, ValueError):
            while (oldest := self.unfinished[0]).wait(0):
                self.unfinished.remove(oldest)

    def forget_ended_holds(self) -> None:
        """Drops the locks that have reached their time limits. A program that uses them as a throttle releases none."""
        ended = {hold for hold in self.holds.copy() if hold.is_at_time_limit()}
        self.holds -= ended
        self.most_holds = 2 * len(self.holds) + _FEW_HOLDS
        for holder, hold in self.holders.copy().items():
            if hold in ended:
                self.holders.pop(holder, None)


_processes: dict[int, Process] = {}


def current() -> Process:
    pid = os.getpid()
    return _processes.get(pid) or _processes.setdefault(pid, Process())


class Connection:
    """The native client of each process that uses these settings."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    # Not `weakref.finalize`: if a daemon thread makes one during the exit, Python skips those of the application.
    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():
            _disconnect(self._settings)

    # By default, a copy would exist before its settings, and `__del__` would fail if they refuse to be copied.
    def __reduce__(self) -> tuple[type[Connection], tuple[Settings]]:
        return Connection, (self._settings,)

    @property
    def key(self) -> object:
        """No other connection gets it, and keeping it does not keep this one open."""
        return self._settings

    def has_default_prefix(self) -> bool:
        return self._settings.has_default_prefix()

    def client(self) -> _native.Client:
        process, settings = current(), self._settings
        if provider := settings.provider:
            provider.note_loop()
        if client := process.clients.get(settings):
            return client
        process.warnings.watch()
        questions = _native.Questions(process.runtime) if provider else None
        client = _native.Client(process.runtime, settings.checked(), questions)
        if provider and questions:
            process.credentials.serve(questions, provider)
        return process.clients.setdefault(settings, client)

    def close(self) -> _native.Call[object] | None:
        return _disconnect(self._settings)


def _disconnect(settings: Settings) -> _native.Call[object] | None:
    if (process := _processes.get(os.getpid())) and (client := process.clients.pop(settings, None)):
        process.finish_in_background(call := client.drain())
        return call
    return None


def _before_fork() -> None:
    if process := _processes.get(os.getpid()):
        process.credentials.before_fork()
        process.warnings.before_fork()
        process.runtime.pause()


def _after_fork() -> None:
    if process := _processes.get(os.getpid()):
        process.runtime.resume()
        process.warnings.after_fork()
        process.credentials.after_fork()


def _at_exit() -> None:
    if process := _processes.get(os.getpid()):
        process.runtime.begin_exit()
        deadline = time.monotonic() + _EXIT_WITHIN
        for call in [*process.unfinished, *(client.drain() for client in process.clients.copy().values())]:
            while time.monotonic() < deadline and not call.wait(_EXIT_SLICE):
                pass
        process.credentials.end()
        process.warnings.end()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_processes.clear)
atexit.register(_at_exit)
