"""Waits for a native call in a thread, a greenlet or a task. An exception cancels the call."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from typing import TypeVar

from . import _native, _process

T = TypeVar("T")
Callback = Callable[[], object]
# Makes a loop call back while a file descriptor is readable, and returns the function that ends this.
Watch = Callable[[int, Callback], Callback]

# Python runs signal handlers between two waits of this many seconds.
_SLICE = 0.05
_LONGEST_SLICE = 10.0
# A thread that watches a socket ends at most this many seconds after its last waiter.
_LINGER = 1.0


def block(call: _native.Call[T], waits_for_others: bool = False) -> T:
    """Signal handlers may run in the hub of gevent or eventlet, which can't switch to another greenlet.

    There, a call stops the whole thread. One that `waits_for_others` might never end then, so it gets the hub's error.
    """
    process = _process.current()
    try:
        if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("socket"):
            if not waits_for_others and _is_gevent_hub():
                return _block_hub(call)
            _wait_in_gevent(call)
        elif (patcher := sys.modules.get("eventlet.patcher")) and patcher.is_monkey_patched("socket"):
            if not waits_for_others and _is_eventlet_hub():
                return _block_hub(call)
            _wait_in_eventlet(call)
        elif not call.wait(_SLICE):
            while not call.wait(_slice()):
                process.log_warnings()
        process.log_warnings()
        return call.result()
    except BaseException:
        call.cancel()
        raise


def _slice() -> float:
    """Other threads wake only for warnings and for exceptions from outside, together as often as the main thread."""
    if threading.get_ident() == threading.main_thread().ident:
        return _SLICE
    return min(_SLICE * threading.active_count(), _LONGEST_SLICE)


async def suspend(call: _native.Call[T]) -> T:
    def watch(descriptor: int, callback: Callback) -> Callback:
        try:
            loop.add_reader(descriptor, callback)
        except NotImplementedError:
            return _watch_in_thread(descriptor, callback, loop.call_soon_threadsafe)
        return lambda: loop.remove_reader(descriptor)

    try:
        # The import takes longer than a short script's lock.
        import asyncio

        loop, done = asyncio.get_running_loop(), asyncio.Event()
        with _listening(loop, watch, call, done.set):
            await done.wait()
        return call.result()
    except BaseException:
        call.cancel()
        raise


def _watch_in_thread(descriptor: int, callback: Callback, call_soon: Callable[[Callback], object]) -> Callback:
    """For loops that can't watch a socket, such as the default one on Windows."""
    import select

    is_open, called = True, threading.Semaphore(0)

    def watch() -> None:
        # A closed loop refuses calls.
        with suppress(RuntimeError):
            while is_open:
                if select.select([descriptor], [], [], _LINGER)[0] and is_open:
                    call_soon(call_back)
                    # The socket stays readable until then.
                    called.acquire()

    def call_back() -> None:
        try:
            callback()
        finally:
            called.release()

    def close() -> None:
        nonlocal is_open
        is_open = False
        called.release()

    threading.Thread(target=watch, name="everlock-bell", daemon=True).start()
    return close


def _is_gevent_hub() -> bool:
    import gevent

    return gevent.getcurrent() is gevent.get_hub()


def _is_eventlet_hub() -> bool:
    import eventlet.hubs

    return eventlet.getcurrent() is eventlet.hubs.get_hub().greenlet


def _block_hub(call: _native.Call[T]) -> T:
    """Leaves the warnings to a later call, since handlers of `logging` may switch."""
    while not call.wait(_SLICE):
        pass
    return call.result()


def _wait_in_gevent(call: _native.Call[object]) -> None:
    import gevent.event

    def watch(descriptor: int, callback: Callback) -> Callback:
        watcher = hub.loop.io(descriptor, 1)
        # Handlers of `logging` may block, which the hub itself must not do.
        watcher.start(gevent.spawn, callback)
        return lambda: (watcher.stop(), watcher.close())

    hub, done = gevent.get_hub(), gevent.event.Event()
    with _listening(hub, watch, call, done.set):
        done.wait()


def _wait_in_eventlet(call: _native.Call[object]) -> None:
    import eventlet.event
    import eventlet.hubs

    def watch(descriptor: int, callback: Callback) -> Callback:
        listener = hub.add(hub.READ, descriptor, lambda _: eventlet.spawn_n(callback), lambda _: None, lambda: None)
        return lambda: hub.remove(listener)

    hub, done = eventlet.hubs.get_hub(), eventlet.event.Event()
    with _listening(hub, watch, call, done.send):
        done.wait()


class _Listener:
    """All calls for which one event loop waits. They share one socket."""

    def __init__(self, process: _process.Process, watch: Watch) -> None:
        self._process = process
        try:
            self.bell = process.idle_bells.pop()
        except IndexError:
            self.bell = process.runtime.bell()
        self.waiters: dict[int, Callback] = {}
        self._unwatch = watch(self.bell.fileno(), self._wake)

    def _wake(self) -> None:
        # After `close`, the bell may serve another loop.
        for number in self.bell.take() if self.waiters else ():
            if wake := self.waiters.get(number):
                wake()
        self._process.log_warnings()

    def close(self) -> None:
        # The child of a fork shares the loop's selector with its parent.
        if self._process is _process.current():
            self._unwatch()
            self._process.idle_bells.append(self.bell)


_listeners: dict[tuple[_process.Process, object], _Listener] = {}
_numbers = count(1)


@contextmanager
def _listening(loop: object, watch: Watch, call: _native.Call[object], wake: Callback) -> Iterator[None]:
    process, number = _process.current(), next(_numbers)
    listener = _listeners.get((process, loop)) or _listeners.setdefault((process, loop), _Listener(process, watch))
    listener.waiters[number] = wake
    try:
        call.notify(listener.bell, number)
        yield
    finally:
        del listener.waiters[number]
        if not listener.waiters:
            _listeners.pop((process, loop)).close()
