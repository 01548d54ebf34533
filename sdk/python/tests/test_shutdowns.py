"""Hazard: `LockLost` replaces a cancellation or an exit, so a worker that handles losses never stops."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, suppress

import anyio
import pytest

from everlock import Client, Held, Lock, LockLost
from servers import PATIENCE, Server, output

Lost = tuple[Lock, Held]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server() as server:
        yield server


@pytest.fixture
def lost(server: Server, name: str) -> Lost:
    """A lock that `acquire` has taken, and another that `hold` has taken. The server has neither any more."""
    locks = Client(server.url + "?init=test", node_timeout=10)
    lock = locks.lock(name, lease=300)
    assert lock.acquire()
    held = locks.lock(f"{name} too", lease=300).hold()
    assert server.redis.delete(f"Evermind:anonymous:{name}", f"Evermind:anonymous:{name} too") == 2
    return lock, held


def logged(caplog: pytest.LogCaptureFixture, shutdown: type[BaseException]) -> int:
    return caplog.text.count(f"LockLost is not raised, since it would replace {shutdown.__name__}")


async def one_by_one(lock: Lock, held: Held) -> None:
    await lock.release_async()
    await held.release_async()


async def blocking(lock: Lock, held: Held) -> None:
    lock.release()
    held.release()


async def gathered(lock: Lock, held: Held) -> None:
    await asyncio.gather(lock.release_async(), held.release_async())


async def with_a_timeout(lock: Lock, held: Held) -> None:
    await asyncio.wait_for(lock.release_async(), PATIENCE)
    await asyncio.shield(held.release_async())


async def in_a_group_of_anyio(lock: Lock, held: Held) -> None:
    async with anyio.create_task_group() as group:
        group.start_soon(lock.release_async)
        group.start_soon(held.release_async)


async def at_the_end_of_a_with(lock: Lock, held: Held) -> None:
    async with held:
        await lock.release_async()


async def after_an_error_of_the_cleanup(lock: Lock, held: Held) -> None:
    try:
        raise OSError
    except OSError:
        await one_by_one(lock, held)


@pytest.mark.parametrize(
    "release",
    [
        one_by_one,
        blocking,
        gathered,
        with_a_timeout,
        in_a_group_of_anyio,
        at_the_end_of_a_with,
        after_an_error_of_the_cleanup,
    ],
)
def test_a_cancelled_task_stays_cancelled(
    lost: Lost, release: Callable[[Lock, Held], Awaitable[None]], caplog: pytest.LogCaptureFixture
) -> None:
    async def work() -> None:
        try:
            asyncio.current_task().cancel()
            await asyncio.sleep(PATIENCE)
        finally:
            await release(*lost)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(work())
    assert logged(caplog, asyncio.CancelledError) == 2


def test_a_coroutine_from_before_the_cancellation_logs_the_loss(lost: Lost, caplog: pytest.LogCaptureFixture) -> None:
    async def work() -> None:
        release = lost[1].release_async()
        with anyio.CancelScope() as scope:
            try:
                scope.cancel()
                await asyncio.sleep(PATIENCE)
            finally:
                with anyio.CancelScope(shield=True):
                    await release

    asyncio.run(work())
    assert logged(caplog, asyncio.CancelledError) == 1


@pytest.mark.parametrize("shutdown", [SystemExit, KeyboardInterrupt])
def test_an_exit_goes_on(lost: Lost, shutdown: type[BaseException], caplog: pytest.LogCaptureFixture) -> None:
    lock, held = lost
    with pytest.raises(shutdown), ExitStack() as stack:
        stack.callback(held.release)
        try:
            raise shutdown
        finally:
            try:
                raise OSError
            except OSError:
                lock.release()
    assert logged(caplog, shutdown) == 2


def test_generators_are_closed(lost: Lost, caplog: pytest.LogCaptureFixture) -> None:
    def rows() -> Iterator[None]:
        try:
            yield
        finally:
            lost[0].release()

    async def parts() -> AsyncIterator[None]:
        try:
            yield
        finally:
            await lost[1].release_async()

    async def main() -> None:
        await anext(generator := parts())
        await generator.aclose()

    next(generator := rows())
    generator.close()
    asyncio.run(main())
    assert logged(caplog, GeneratorExit) == 2


def test_a_loss_is_raised_beside_an_ordinary_error_and_after_a_cancellation_has_ended(lost: Lost) -> None:
    async def main() -> None:
        try:
            await asyncio.wait_for(asyncio.sleep(PATIENCE), 0.01)
        except TimeoutError:
            with pytest.raises(LockLost):
                await lost[0].release_async()
        with suppress(asyncio.CancelledError):
            asyncio.current_task().cancel()
            await asyncio.sleep(PATIENCE)
        with pytest.raises(LockLost):
            await lost[1].release_async()

    asyncio.run(main())


def test_a_cancelled_release_reports_a_loss_as_an_event(nodes: list[Server], locks: Client, name: str) -> None:
    async def main() -> None:
        held = await client.lock(name, lease=2, max_hold=0.01).hold_async()
        # Another holder shows the end of the lease, so that `held` does not notice it.
        async with locks.lock(name, wait=PATIENCE):
            task = asyncio.create_task(held.release_async())
            await asyncio.sleep(0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    client = Client([node.url for node in nodes], node_timeout=10, on_event=(events := []).append)
    asyncio.run(main())
    assert [event.kind for event in events] == ["acquired", "lost"]


def test_a_killed_greenlet_ends(nodes: list[Server], name: str) -> None:
    code = f"""
        import gevent.monkey; gevent.monkey.patch_all()
        def work():
            try:
                time.sleep({PATIENCE})
            finally:
                held.release()
        (held := locks.lock({name!r}, lease=2, max_hold=0.01).hold()).wait_lost()
        worker = gevent.spawn(work)
        gevent.sleep(0)
        worker.kill()
        print(type(worker.value or worker.exception).__name__)
    """
    assert output(nodes, code) == ["GreenletExit"]
