"""Threads and tasks that share one lock object."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import everlock
from servers import PATIENCE, Server, until


def elsewhere(work):
    with ThreadPoolExecutor() as pool:
        return pool.submit(work).result()


def test_release_does_not_end_the_with_of_another_thread(locks, name):
    with (lock := locks.lock(name)) as held:
        with pytest.raises(RuntimeError, match="hold"):
            elsewhere(lambda: lock.acquire(blocking=False) or lock.release())
        assert held.valid


def test_release_ends_the_with_of_a_suspended_generator_unless_a_try_has_failed(locks, name):
    def dependency():
        with lock as held:
            yield held

    lock = locks.lock(name)
    for _ in dependency():
        lock.release()
        assert lock.acquire(timeout=PATIENCE)
    for held in dependency():
        assert not lock.acquire(blocking=False)
        with pytest.raises(RuntimeError, match="hold"):
            lock.release()
        assert held.valid


def test_a_with_that_was_released_does_not_end_its_successor(locks, name):
    with pytest.raises(RuntimeError), (lock := locks.lock(name)):
        lock.release()
        elsewhere(lock.acquire)
    assert lock.locked()
    lock.release()


def test_a_condition_gets_its_lock_back(locks, name):
    with (condition := threading.Condition(lock := locks.lock(name))):
        assert not condition.wait(0.01)
        with pytest.raises(RuntimeError):
            elsewhere(lock.release)
    assert not lock.locked()


def test_other_threads_release_permits(locks, name):
    permits = locks.semaphore(name, 3)
    assert all(permits.acquire() for _ in range(3))
    for _ in range(3):
        elsewhere(permits.release)
    assert not permits.locked()


def test_a_choice_between_a_lost_and_a_valid_acquisition_is_logged(locks, name, caplog):
    lock = locks.lock(name, lease=5)
    assert lock.acquire() and locks.revoke(name) and lock.acquire(timeout=PATIENCE)
    with pytest.raises(everlock.LockLost):
        elsewhere(lock.release)
    assert "a lost and a valid acquisition" in caplog.text
    lock.release()


def test_tasks_acquire_and_release(locks, name):
    async def main():
        assert await lock.acquire_async() and not await lock.acquire_async(timeout=0.1)
        await asyncio.create_task(lock.release_async())

    lock = locks.lock(name)
    asyncio.run(main())
    assert not lock.locked()


def test_once_takes_its_name_from_the_arguments_and_logs_a_skip(locks, name, caplog):
    caplog.set_level("INFO", "everlock")
    job = locks.once(lambda user: f"{name}:{user}", min_hold=300)(lambda user: user)
    assert [job(1), job(2), job(user=1)] == [1, 2, None]
    assert f"skipped: '{name}:1'" in caplog.text


def test_close_disconnects_after_the_last_release():
    with Server() as server:
        locks = everlock.Client(server.url + "?init=test", node_timeout=10)
        with locks.lock("a").hold() as held:
            locks.close()
            assert held.valid
        del held
        until(lambda: server.redis.info()["connected_clients"] == 1)
        assert not locks.lock("a").locked()


def test_a_lock_is_renewed_after_close_until_its_release() -> None:
    with Server() as server:
        locks, rival = (everlock.Client(server.url + "?init=test", node_timeout=10) for _ in range(2))
        held = locks.lock("job", lease=5).hold()
        locks.close()
        assert not rival.lock("job").acquire(timeout=6) and held.valid
        held.release()
        rival.close()
        until(lambda: server.redis.info()["connected_clients"] == 1)
        assert not locks.lock("job").locked()
