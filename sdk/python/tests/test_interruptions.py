"""An exception from a signal handler leaves no lock, wherever in a call of the package it is raised.

Python runs handlers at the entry of a function and after a call. A profiler raises at each of these points in turn.
"""

import asyncio
import contextlib
import gc
import inspect
import sys
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from types import FrameType

import pytest

import everlock
from everlock import Client
from everlock.redis_py import AsyncLocks, Locks
from leftovers import without_leftovers
from servers import PATIENCE, Server, until

# No lock ends by itself during a test.
LEASE = 300
SOURCES = (str(Path(everlock.__file__).parent), contextlib.__file__)


class SoftTimeLimit(Exception):
    pass


class Interrupter:
    """Raises at the point with this number."""

    def __init__(self, point: int) -> None:
        self.points_left = point
        self._awaited_entry: str | None = None

    def start(self, after_entry_of: str | None = None) -> None:
        """No Python code can catch an exception before its first line, so a release has its points only from there."""
        self._awaited_entry = after_entry_of
        sys.setprofile(self._see)

    def _see(self, frame: FrameType, event: str, result: object) -> None:
        # A real exception drops the result of the call, so the traceback must not keep it.
        del result
        if self._awaited_entry:
            if event == "call" and frame.f_code.co_name == self._awaited_entry:
                self._awaited_entry = None
        elif self._is_point(frame, event):
            self.points_left -= 1
            if self.points_left < 0:
                raise SoftTimeLimit

    def _is_point(self, frame: FrameType, event: str) -> bool:
        if event == "return":
            is_function = not frame.f_code.co_flags & (inspect.CO_COROUTINE | inspect.CO_GENERATOR)
            # The traceback of this profiler would keep a new object, which a real exception drops.
            is_function &= frame.f_code.co_name != "__init__"
            return is_function and frame.f_back is not None and frame.f_back.f_code.co_filename.startswith(SOURCES)
        return event in ("call", "c_return") and frame.f_code.co_filename.startswith(SOURCES)


def with_of_redis_py(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = Locks(client).lock(name)
    interrupter.start()
    with lock:
        pass


def with_of_redis_py_that_acquires_again(client: Client, name: str, interrupter: Interrupter) -> None:
    with Locks(client).lock(name, raise_on_release_error=False) as lock:
        lock.release()
        interrupter.start()
        assert lock.acquire()


def calls_of_redis_py(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = Locks(client).lock(name)
    interrupter.start()
    assert lock.acquire()
    interrupter.start("release")
    lock.release()


def calls_of_a_lock(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = client.lock(name, lease=LEASE)
    interrupter.start()
    assert lock.acquire()
    interrupter.start("release")
    lock.release()


def calls_of_a_hold(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = client.lock(name, lease=LEASE)
    interrupter.start()
    held = lock.hold()
    interrupter.start("release")
    held.release()


def manual_calls(client: Client, name: str, interrupter: Interrupter) -> None:
    manual = client.manual
    interrupter.start()
    grant = manual.acquire(name, lease=LEASE)
    interrupter.start("release")
    manual.release(name, grant.owner)


async def async_with_of_redis_py(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = AsyncLocks(client).lock(name)
    interrupter.start()
    async with lock:
        interrupter.start("__call__")


async def async_with_of_a_lock(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = client.lock(name, lease=LEASE)
    interrupter.start()
    async with lock:
        interrupter.start("__aexit__")


async def async_once(client: Client, name: str, interrupter: Interrupter) -> None:
    @client.once(name, lease=LEASE)
    async def job() -> None:
        interrupter.start("__aexit__")

    interrupter.start()
    await job()


async def async_calls_of_redis_py(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = AsyncLocks(client).lock(name)
    interrupter.start()
    assert await lock.acquire()
    interrupter.start("release")
    await lock.release()


async def async_calls_of_a_lock(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = client.lock(name, lease=LEASE)
    interrupter.start()
    assert await lock.acquire_async()
    interrupter.start("release_async")
    await lock.release_async()


async def async_calls_of_a_hold(client: Client, name: str, interrupter: Interrupter) -> None:
    lock = client.lock(name, lease=LEASE)
    interrupter.start()
    held = await lock.hold_async()
    interrupter.start("release_async")
    await held.release_async()


async def async_manual_calls(client: Client, name: str, interrupter: Interrupter) -> None:
    manual = client.manual
    interrupter.start()
    grant = await manual.acquire_async(name, lease=LEASE)
    interrupter.start("release_async")
    await manual.release_async(name, grant.owner)


@pytest.fixture(autouse=True)
def without_collections() -> Iterator[None]:
    """A collection can run the profiler within itself. If it raises there, Python frees it while it is in use."""
    gc.disable()
    yield
    sys.setprofile(None)
    gc.enable()


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server() as server:
        yield server


# An exception may also hit a finalizer, or come between the creation of a coroutine and its first step.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore:coroutine .* was never awaited")
@pytest.mark.parametrize(
    "section",
    [
        with_of_redis_py,
        with_of_redis_py_that_acquires_again,
        calls_of_redis_py,
        calls_of_a_lock,
        calls_of_a_hold,
        manual_calls,
        async_with_of_redis_py,
        async_with_of_a_lock,
        async_once,
        async_calls_of_redis_py,
        async_calls_of_a_lock,
        async_calls_of_a_hold,
        async_manual_calls,
    ],
)
def test_no_point_of_interruption_leaves_a_lock(
    server: Server, section: Callable[[Client, str, Interrupter], Awaitable[None] | None]
) -> None:
    async def run(name: str, interrupter: Interrupter) -> None:
        try:
            if awaitable := section(client, name, interrupter):
                await awaitable
        finally:
            sys.setprofile(None)

    client = Client(server.url + "?init=test", global_prefix="", node_timeout=10)
    client.list()
    # Their tracebacks keep each object that the garbage collector could release.
    errors: list[SoftTimeLimit] = []
    with without_leftovers(), contextlib.closing(asyncio.new_event_loop()) as loop:
        for point in count():
            try:
                loop.run_until_complete(
                    asyncio.wait_for(run(f"{section.__name__}:{point}", interrupter := Interrupter(point)), PATIENCE)
                )
            except SoftTimeLimit as error:
                errors.append(error)
            if interrupter.points_left >= 0:
                break
        assert len(errors) > 20
        until(lambda: not server.redis.keys(f"{section.__name__}:*"))
    errors.clear()
    gc.collect()


@pytest.mark.parametrize("is_shared", [False, True])
def test_an_interrupted_end_of_redis_pys_with_leaves_its_successor_alone(is_shared: bool) -> None:
    with without_leftovers(), ThreadPoolExecutor(1) as successor:
        lock = Locks(Client.memory()).lock("job", timeout=1, thread_local=not is_shared)
        with pytest.raises(SoftTimeLimit), lock:
            lock.timeout = 50
            assert successor.submit(lock.acquire, blocking_timeout=PATIENCE).result()
            Interrupter(0).start()
        assert successor.submit(lock.reacquire).result()
        successor.submit(lock.release).result()


def test_an_interrupted_release_does_not_end_the_permit_of_another_thread() -> None:
    permits = Client.memory().semaphore("job", 10_000, lease=LEASE)
    with without_leftovers(), ThreadPoolExecutor(1) as other:
        assert other.submit(permits.acquire).result()
        for point in count():
            assert permits.acquire()
            with contextlib.suppress(SoftTimeLimit):
                (interrupter := Interrupter(point)).start("release")
                permits.release()
                sys.setprofile(None)
            assert [held.valid for held in permits._open] == [True]
            if interrupter.points_left >= 0:
                break
        other.submit(permits.release).result()
