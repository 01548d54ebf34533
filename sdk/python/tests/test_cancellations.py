"""Hazard: a task is cancelled before its first step, so its release never begins, and the lock is renewed for ever."""

import asyncio
import copy
import gc
import inspect
import pickle
import types
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from functools import partial
from typing import Any
from unittest import mock

import anyio
import pytest
import uvloop
from fastapi.responses import StreamingResponse

from everlock import Client, Held, Lock
from servers import PATIENCE, Server, output, until

Ending = Coroutine[Any, Any, None]

# No lock ends by itself during a test.
LEASE = 300

KINDS: dict[str, Callable[[Client, str], Lock]] = {
    "lock": lambda locks, name: locks.lock(name, lease=LEASE),
    "several names": lambda locks, name: locks.lock(name, also=[f"{name} too"], lease=LEASE),
    "permits": lambda locks, name: locks.semaphore(name, 3, take=2, lease=LEASE),
    "reader": lambda locks, name: locks.rw_lock(name, lease=LEASE).read(),
    "writer": lambda locks, name: locks.rw_lock(name, lease=LEASE).write(),
}


async def release_of_held(lock: Lock) -> Ending:
    return (await lock.hold_async()).release_async()


async def release_of_lock(lock: Lock) -> Ending:
    assert await lock.acquire_async()
    return lock.release_async()


async def exit_of_held(lock: Lock) -> Ending:
    return (await lock.hold_async()).__aexit__(None, None, None)


async def exit_of_lock(lock: Lock) -> Ending:
    await lock.__aenter__()
    return lock.__aexit__(None, None, None)


each_ending = pytest.mark.parametrize("prepare", [release_of_held, release_of_lock, exit_of_held, exit_of_lock])
Prepare = Callable[[Lock], Awaitable[Ending]]


async def cancel_a_task(ending: Ending) -> None:
    (task := asyncio.create_task(ending)).cancel("the reason")
    await asyncio.wait([task])
    assert task.cancelled()


async def cancel_gather(ending: Ending) -> None:
    (gathered := asyncio.gather(ending)).cancel()
    with pytest.raises(asyncio.CancelledError):
        await gathered


async def wait_for_no_time(ending: Ending) -> None:
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(ending, 0)


async def fail_in_a_task_group(ending: Ending) -> None:
    with pytest.RaisesGroup(OSError):
        async with asyncio.TaskGroup() as group:
            group.create_task(ending)
            raise OSError


async def cancel_a_scope(ending: Ending) -> None:
    with anyio.CancelScope() as scope:
        scope.cancel()
        await asyncio.gather(ending)
    assert scope.cancelled_caught


async def cancel_a_group_of_anyio(ending: Ending) -> None:
    async with anyio.create_task_group() as group:
        group.cancel_scope.cancel()
        group.start_soon(lambda: ending)


async def end_the_loop(ending: Ending) -> None:
    """`run` cancels the tasks that are left."""
    loop = asyncio.get_running_loop()
    asyncio.current_task().add_done_callback(lambda _: loop.create_task(ending))


def wait_for_the_release(rival: Client, name: str) -> None:
    rival.lock(name, wait=PATIENCE).hold().release()


@each_ending
@pytest.mark.parametrize("kind", KINDS)
def test_each_end_of_each_lock_outlives_a_cancellation(
    locks: Client, rival: Client, name: str, kind: str, prepare: Prepare
) -> None:
    async def main() -> None:
        await cancel_a_task(await prepare(lock))

    lock = KINDS[kind](locks, name)
    asyncio.run(main())
    wait_for_the_release(rival, name)
    assert "unlocked" in repr(lock)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize(
    "cancel",
    [cancel_gather, wait_for_no_time, fail_in_a_task_group, cancel_a_scope, cancel_a_group_of_anyio, end_the_loop],
)
def test_a_release_outlives_each_cancellation(
    locks: Client, rival: Client, name: str, cancel: Callable[[Ending], Ending], run: Callable[[Ending], None]
) -> None:
    async def main() -> None:
        await cancel(await release_of_held(locks.lock(name, lease=LEASE)))

    run(main())
    wait_for_the_release(rival, name)


def test_a_stream_whose_client_hangs_up_leaves_no_lock(locks: Client, rival: Client, name: str) -> None:
    async def stream() -> AsyncIterator[str]:
        first, second = await locks.lock(name, lease=LEASE).hold_async(), locks.lock(f"{name} too", lease=LEASE)
        await second.acquire_async()
        try:
            yield "a part"
            await asyncio.sleep(PATIENCE)
        finally:
            await asyncio.gather(first.release_async(), second.release_async())

    async def main() -> None:
        async def send(message: dict[str, object]) -> None:
            if message.get("body"):
                received.put_nowait({"type": "http.disconnect"})

        received: asyncio.Queue[dict[str, str]] = asyncio.Queue()
        await StreamingResponse(stream())({"type": "http"}, received.get, send)

    asyncio.run(main())
    wait_for_the_release(rival, name)
    wait_for_the_release(rival, f"{name} too")


def test_a_generator_that_is_closed_in_a_cancelled_scope_leaves_no_lock(
    locks: Client, rival: Client, name: str
) -> None:
    async def stream() -> AsyncIterator[None]:
        held = await locks.lock(name, lease=LEASE).hold_async()
        try:
            yield
        finally:
            await asyncio.gather(held.release_async())

    async def main() -> None:
        await anext(parts := stream())
        with anyio.CancelScope() as scope:
            scope.cancel()
            await parts.aclose()

    asyncio.run(main())
    wait_for_the_release(rival, name)


def test_a_cancelled_close_disconnects() -> None:
    with Server() as server:
        locks = Client(server.url + "?init=test", node_timeout=10)
        assert not locks.lock("job").locked()
        asyncio.run(cancel_a_task(locks.close_async()))
        until(lambda: server.redis.info()["connected_clients"] == 1)


@pytest.mark.parametrize("steps", [0, 1], ids=["before the first step", "during the wait"])
@pytest.mark.parametrize(
    "endings",
    ["releases", "[*releases, locks.close_async()]", "[locks.close_async(), *releases]"],
    ids=["open", "closed last", "closed first"],
)
def test_the_exit_waits_for_cancelled_releases(endings: str, steps: int) -> None:
    with Server() as server:
        code = f"""
            import asyncio, redis
            locks = everlock.Client("{server.url}?init=test", node_timeout=10)
            async def main():
                holds = [await locks.lock(f"job{{number}}", lease={LEASE}).hold_async() for number in range(20)]
                releases = [held.release_async() for held in holds]
                # Redis drops the commands of a client that disconnects during this pause.
                redis.Redis.from_url("{server.url}").client_pause(300)
                gathered = asyncio.gather(*{endings}, return_exceptions=True)
                for _ in range({steps}):
                    await asyncio.sleep(0)
                gathered.cancel()
                await asyncio.wait([gathered])
                gathered.exception()
            asyncio.run(main())
        """
        output([server], code)
        until(lambda: not server.redis.keys("Evermind:anonymous:job*"))


def test_a_cancelled_release_without_a_lock_stays_cancelled(
    locks: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    asyncio.run(cancel_a_task(locks.lock(name).release_async()))
    assert "Lock.release_async was cancelled, and has failed: release of a lock that" in caplog.text
    asyncio.run(cancel_a_task(Client.memory().close_async()))


def test_a_cancelled_release_is_reported_once(nodes: list[Server], name: str) -> None:
    locks = Client([node.url for node in nodes], node_timeout=10, on_event=(events := []).append)
    held = locks.lock(name, lease=LEASE).hold()
    asyncio.run(cancel_a_task(held.release_async()))
    assert [event.kind for event in events] == ["acquired", "released"]
    held.release()
    assert len(events) == 2


def test_a_coroutine_that_is_only_created_begins_nothing(locks: Client, rival: Client, name: str) -> None:
    async def main() -> None:
        async with (lock := locks.lock(name, lease=LEASE)) as held:
            later = held.release_async()
            for method in [held.release_async, lock.release_async, partial(held.__aexit__, None)]:
                method().close()
                with suppress(GeneratorExit):
                    method().throw(GeneratorExit)
                with pytest.warns(RuntimeWarning, match=r"'(Held|Lock)\.\w+' was never awaited"):
                    method()
                    gc.collect()
            assert not await rival.lock(name).acquire_async(timeout=0.1) and held.valid
            await later
            assert not held.valid
            with pytest.raises(RuntimeError, match="already awaited"):
                await later

    asyncio.run(main())


def test_an_ending_passes_for_a_coroutine(locks: Client, name: str) -> None:
    @types.coroutine
    def delegate(ending: Ending) -> Generator[Any]:
        yield from ending

    async def main() -> None:
        ending = await release_of_held(locks.lock(name))
        assert inspect.iscoroutine(ending) and asyncio.iscoroutine(ending) and inspect.isawaitable(ending)
        assert inspect.getcoroutinestate(ending) == inspect.CORO_CREATED
        task = asyncio.create_task(ending)
        assert "Held.release_async()" in repr(task) and task.get_stack()
        assert await task is None
        await delegate(await release_of_held(locks.lock(name)))

    asyncio.run(main())
    assert not locks.lock(name).locked()


@pytest.mark.parametrize(
    ("kind", "method"), [(Held, "release_async"), (Lock, "release_async"), (Client, "close_async")]
)
def test_an_ending_method_passes_for_an_async_def(kind: type, method: str) -> None:
    locks = Client.memory()
    instance = {Client: locks, Lock: locks.lock("job"), Held: locks.lock("job").hold()}[kind]
    function, bound = getattr(kind, method), getattr(instance, method)
    for each in [function, bound, partial(bound)]:
        assert inspect.iscoroutinefunction(each)
    assert inspect.ismethod(bound) and not inspect.signature(bound).parameters
    assert bound.__name__ == method and "for asyncio" in bound.__doc__
    assert copy.deepcopy(function) is pickle.loads(pickle.dumps(function)) is function

    for double in [mock.create_autospec(kind, instance=True), mock.create_autospec(instance), mock.Mock(spec=kind)]:
        asyncio.run(getattr(double, method)())
        getattr(double, method).assert_awaited_once_with()
    with pytest.raises(TypeError):
        asyncio.run(getattr(mock.create_autospec(kind, instance=True), method)("too many"))
    for options, arguments in [({}, []), ({"autospec": True}, [instance])]:
        with mock.patch.object(kind, method, **options) as patched:
            asyncio.run(getattr(instance, method)())
        patched.assert_awaited_once_with(*arguments)
    assert getattr(kind, method) is function


def test_a_grant_that_loses_the_race_with_a_cancellation_keeps_no_minimum_hold(
    locks: Client, rival: Client, name: str
) -> None:
    async def race() -> None:
        task = asyncio.ensure_future(locks.lock(name, lease=LEASE, min_hold=LEASE).hold_async())
        await asyncio.sleep(0)
        # This blocks the loop, so the task can't collect its grant.
        until(lambda: locks.status(name).holders)
        locks.status(name)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(race())
    until(lambda: not rival.status(name).holders)
    assert not rival.status(name).finished
