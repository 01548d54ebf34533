"""The URL `memory://`, and the reset."""

import asyncio

import pytest

import everlock


def test_clients_with_the_url_share_their_locks(name):
    with everlock.Client("memory://").lock(name):
        assert not everlock.Client(["memory://"], patience=120).lock(name).acquire(blocking=False)
        assert not everlock.Client("memory://", identity="other").lock(name).locked()
        assert not everlock.Client("memory://", global_prefix="other").lock(name).locked()
        assert not everlock.Client.memory().lock(name).locked()


def test_a_reset_frees_the_jobs_that_were_decorated_before(name):
    locks = everlock.Client("memory://")
    job = locks.once(name, min_hold=3600)(str)
    async_job = locks.once(f"{name}-async", min_hold=3600)(asyncio.sleep)
    for _ in range(3):
        assert (job(7), asyncio.run(async_job(0, 7))) == ("7", 7)
        locks.close()
        assert (job(7), asyncio.run(async_job(0, 7))) == (None, None)
        everlock.Client("memory://").reset()


def test_a_holder_from_before_a_reset_leaves_the_next_one_alone(name):
    locks = everlock.Client.memory()
    lock = locks.lock(name, wait=0)
    forgotten = lock.hold()
    locks.reset()
    with lock:
        forgotten.release()
        assert lock.locked()


def test_a_client_of_redis_refuses_a_reset(locks, rival, name):
    with locks.lock(name):
        with pytest.raises(everlock.ConfigurationError, match="memory://"):
            locks.reset()
        assert rival.lock(name).locked()


@pytest.mark.parametrize("urls", ["memory://host", "memory://?init=test", "redis://127.0.0.1:1,memory://"])
def test_the_url_stands_alone(urls):
    with pytest.raises(ValueError, match="exactly memory://"):
        everlock.Client(urls)
