"""Waits for a native call in a thread, a greenlet or a task. An exception cancels a call that need not finish."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context
from functools import partial
from itertools import count
from weakref import WeakValueDictionary

# The import takes longer than a short script's lock.
lazy import asyncio

from . import _native, _process

Callback = Callable[[], object]
# Makes a loop call back while a file descriptor is readable, and returns the function that ends this.
Watch = Callable[[int, Callback], Callback]

# Python runs signal handlers between two waits of this many seconds.
_SLICE = 0.05
_LONGEST_SLICE = 10.0
# A thread that watches a socket ends at most this many seconds after its last waiter.
_LINGER = 1.0


def block[T](call: _native.Call[T], waits_for_others: bool = False, kept: list[T] | None = None) -> T:
    """Signal handlers may run in the hub of gevent or eventlet, which can't switch to another greenlet.

    There, a call stops the whole thread. One that `waits_for_others` might never end then, so it gets the hub's error.
    """
    process = _process.current()
    try:
        if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("socket"):
            if not waits_for_others and _is_gevent_hub():
                return _block_hub(call, kept)
            # The program may have been patched after its first call.
            process.warnings.watch()
            _wait_in_gevent(call)
        elif (patcher := sys.modules.get("eventlet.patcher")) and patcher.is_monkey_patched("socket"):
            if not waits_for_others and _is_eventlet_hub():
                return _block_hub(call, kept)
            process.warnings.watch()
            _wait_in_eventlet(call)
        elif not call.wait(_SLICE):
            while not call.wait(_slice()):
                process.warnings.log_all()
        process.warnings.log_all()
        return _collect(call, kept)
    except BaseException:
        call.cancel()
        raise


def _collect[T](call: _native.Call[T], kept: list[T] | None) -> T:
    """Also adds the result to `kept`, where an exception from a signal handler can't drop it."""
    if kept is None:
        return call.result()
    # Python runs no handler between these two native calls.
    kept.extend(map(_native.Call.result, [call]))
    return kept[-1]


def _slice() -> float:
    """Other threads wake only for warnings and for exceptions from outside, together as often as the main thread."""
    if threading.get_ident() == threading.main_thread().ident:
        return _SLICE
    return min(_SLICE * threading.active_count(), _LONGEST_SLICE)


async def suspend[T](call: _native.Call[T], must_finish: bool = False, kept: list[T] | None = None) -> T:
    def wake() -> None:
        if not done.done():
            done.set_result(None)

    process = _process.current() if must_finish else None
    try:
        loop, number = asyncio.get_running_loop(), next(_numbers)
        done: asyncio.Future[None] = loop.create_future()
        # If the child of a fork closes or collects a uvloop, that unwatches its sockets in the parent, too.
        if isinstance(loop, asyncio.BaseEventLoop) and (listener := _kept_listener(loop)):
            try:
                listener.waiters[number] = call, wake
                call.notify(listener.bell, number)
                await done
            finally:
                listener.waiters.pop(number, None)
                # A traceback would keep it, and so its socket.
                del listener
        else:
            with _listening(loop, partial(_watch_in_loop, loop), call, wake):
                await done
        return _collect(call, kept)
    except BaseException:
        # The child of a fork can't finish a call of its parent.
        if process and process is _process.current():
            process.finish_in_background(call)
        else:
            call.cancel()
        raise


def _watch_in_loop(loop: asyncio.AbstractEventLoop, descriptor: int, callback: Callback) -> Callback:
    try:
        loop.add_reader(descriptor, callback)
    except NotImplementedError:
        return _watch_in_thread(descriptor, callback, loop.call_soon_threadsafe)
    return lambda: loop.remove_reader(descriptor)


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


def _block_hub[T](call: _native.Call[T], kept: list[T] | None) -> T:
    """Leaves the warnings to a later call, since handlers of `logging` may switch."""
    while not call.wait(_SLICE):
        pass
    return _collect(call, kept)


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
    with _listening(hub, watch, call, lambda: done.ready() or done.send()):
        done.wait()


class _Listener:
    """All calls for which one event loop waits. They share one socket."""

    _has_bell = False

    def __init__(self, process: _process.Process, watch: Watch) -> None:
        self._process = process
        try:
            self.bell = process.idle_bells.pop()
        except IndexError:
            self.bell = process.runtime.bell()
        self.waiters: dict[int, tuple[_native.Call[object], Callback]] = {}
        self._has_bell = True
        self._unwatch = watch(self.bell.fileno(), self._wake)

    def _wake(self) -> None:
        try:
            # After `close`, the bell may serve another loop.
            for number in self.bell.take() if self._has_bell else ():
                if waiter := self.waiters.get(number):
                    waiter[1]()
        except BaseException:
            # A loop only logs the exception of a signal handler. Calls that are done ring again, or they would hang.
            for number, (call, _) in self.waiters.copy().items():
                call.notify(self.bell, number)
            raise
        self._process.warnings.log_all()

    def close(self) -> None:
        # The child of a fork shares the loop's selector with its parent.
        if self._process is _process.current():
            self._unwatch()
            self._return_bell()

    def _return_bell(self) -> None:
        """A bell lasts as long as its process, so the next listener must get it."""
        if self._has_bell:
            self._has_bell = False
            self._process.idle_bells.append(self.bell)

    __del__ = _return_bell


class _KeptListener(_Listener):
    """Stays with a loop of asyncio between calls, which saves two changes of the loop's selector for each.

    Only the loop and its waiting tasks refer to it. So it ends when the loop is closed or collected.
    """

    def __init__(self, process: _process.Process, loop: asyncio.AbstractEventLoop) -> None:
        def watch(descriptor: int, callback: Callback) -> Callback:
            # The loop would keep the context variables of the first caller.
            Context().run(loop.add_reader, descriptor, callback)
            return lambda: loop.remove_reader(descriptor)

        self._loop = loop
        self._thread = threading.get_ident()
        super().__init__(process, watch)

    def close_if_idle(self) -> None:
        """Leaves the loops of other threads alone."""
        runs_elsewhere = self._loop.is_running() and self._loop is not asyncio._get_running_loop()
        if self._thread == threading.get_ident() and not runs_elsewhere and not self.waiters:
            _kept.pop((self._process, id(self._loop)), None)
            self.close()


_listeners: dict[tuple[_process.Process, object], _Listener] = {}
_kept: WeakValueDictionary[tuple[_process.Process, int], _KeptListener] = WeakValueDictionary()
_numbers = count(1)


def _kept_listener(loop: asyncio.AbstractEventLoop) -> _KeptListener | None:
    """`None` if the loop can't watch a socket."""
    process = _process.current()
    try:
        return _kept.get(key := (process, id(loop))) or _kept.setdefault(key, _KeptListener(process, loop))
    except NotImplementedError:
        return None


def _before_fork() -> None:
    """A child that ran the loop would spin on its parent's bell. One that closed it could unwatch the bell for both."""
    for reference in _kept.valuerefs():
        if listener := reference():
            listener.close_if_idle()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork)


@contextmanager
def _listening(loop: object, watch: Watch, call: _native.Call[object], wake: Callback) -> Iterator[None]:
    process, number = _process.current(), next(_numbers)
    listener = _listeners.get((process, loop)) or _listeners.setdefault((process, loop), _Listener(process, watch))
    listener.waiters[number] = call, wake
    try:
        call.notify(listener.bell, number)
        yield
    finally:
        del listener.waiters[number]
        if not listener.waiters:
            _listeners.pop((process, loop)).close()
