"""The time limit, on real servers and in memory. The shared situations have its outages."""

import asyncio
import gc
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import everlock
from leftovers import without_leftovers
from servers import PATIENCE, Server, output, until

KINDS = {
    "lock": lambda locks, name, **options: locks.lock(name, **options),
    "several": lambda locks, name, **options: locks.lock(name, also=[f"also {name}"], **options),
    "permit": lambda locks, name, **options: locks.semaphore(name, 2, **options),
    "reader": lambda locks, name, **options: locks.rw_lock(name, **options).read(),
    "writer": lambda locks, name, **options: locks.rw_lock(name, **options).write(),
}


@pytest.fixture(params=["redis", "memory"])
def client(request):
    return request.getfixturevalue("locks") if request.param == "redis" else everlock.Client.memory()


def test_work_that_hangs_loses_each_kind_of_lock(client, name):
    def hang(kind):
        key, asked = f"{kind} {name}", time.monotonic()
        lost = pytest.raises(everlock.LockLost, match="time limit")
        with lost, KINDS[kind](client, key, lease=300, time_limit=3) as held:
            with client.lock(key, wait=PATIENCE):
                assert time.monotonic() - asked > 2.9 and not held.valid
            assert held.wait_lost(PATIENCE)
            with pytest.raises(everlock.LockLost, match="time limit"):
                held.set_time_limit(60)

    with ThreadPoolExecutor(len(KINDS)) as pool:
        list(pool.map(hang, KINDS))


def test_the_limit_moves_in_both_directions(client, name):
    async def main():
        async with client.lock(name, lease=300, time_limit=timedelta(seconds=30)) as held:
            assert held.remaining() <= 30
            held.set_time_limit(100)
            assert 30 < held.remaining() <= 100
            await held.set_time_limit_async(timedelta(days=1))
            assert 100 < held.remaining() <= 300
            held.set_time_limit(1)
            assert held.remaining() > 100
        with pytest.raises(everlock.LockLost):
            await held.set_time_limit_async(1)

    asyncio.run(main())


def test_a_job_that_runs_once_has_a_limit(client, name):
    job = client.once(name, lease=300, time_limit=30)(lambda: client.status(name).holders[0].remaining)
    assert 0 < job() <= 30


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"time_limit": 0}, "at least 0.01 seconds, not 0"),
        ({"time_limit": -1}, "at least 0.01 seconds, not -1"),
        ({"time_limit": float("nan")}, "not nan"),
        ({"time_limit": "5"}, "number of seconds"),
        ({"time_limit": 5, "max_hold": 9}, "remove max_hold"),
        ({"time_limit": 5, "min_hold": 9}, "min_hold must be at most the time limit"),
    ],
)
def test_a_bad_limit_is_refused_before_a_connection(options, cause):
    with Server() as server:
        client = everlock.Client(server.url)
        for make in KINDS.values():
            with pytest.raises((ValueError, TypeError), match=cause):
                make(client, "name", **options)
        assert server.redis.dbsize() == 0


def test_a_bad_move_leaves_the_lock_as_it_is(client, name):
    with client.lock(name, max_hold=600) as held:
        for limit, cause in [(0, "at least"), (None, "number of seconds"), (60, "remove max_hold")]:
            with pytest.raises((ValueError, TypeError), match=cause):
                held.set_time_limit(limit)


def test_locks_that_end_at_their_limits_without_a_release_are_forgotten(nodes):
    code = """
    client = everlock.Client.memory()
    for turn in range(5):
        for held in [client.lock(f"{turn}-{number}", time_limit=1).hold() for number in range(100)]:
            held.wait_lost()
    print(len(everlock._process.current().holds))
    """
    assert int(*output(nodes, code)) < 300


def throttle(permits, count):
    """Acquires, and never releases."""
    for _ in range(count):
        assert permits.acquire(timeout=PATIENCE)


def test_a_lock_object_does_not_keep_the_acquisitions_of_a_throttle():
    async def main():
        for _ in range(30):
            assert all(await asyncio.gather(*(permits.acquire_async() for _ in range(10))))

    def count(kind):
        gc.collect()
        return sum(isinstance(it, kind) for it in gc.get_objects())

    permits = everlock.Client("memory://", patience=PATIENCE, identity="throttle").semaphore("t", 50, time_limit=0.2)
    holds, tasks = count(everlock.Held), count(asyncio.Task)
    with without_leftovers():
        throttle(permits, 300)
        asyncio.run(main())
        assert count(everlock.Held) - holds < 200 and count(asyncio.Task) - tasks < 200


def test_each_late_release_reports_its_loss_and_leaves_other_callers_alone():
    client = everlock.Client.memory()
    permits = client.semaphore("throttle", 100, time_limit=1.5)
    with without_leftovers(), ThreadPoolExecutor(1) as other:
        throttle(permits, 65)
        until(lambda: not client.status("throttle").holders)
        other.submit(throttle, permits, 100).result()
        assert len(permits._open) <= 100
        for _ in range(65):
            with pytest.raises(everlock.LockLost, match="'throttle': the lock has ended at its time limit"):
                permits.release()
        # Each of the other thread's acquisitions is still there, even if it has expired by now.
        errors = [other.submit(permits.release).exception() for _ in range(101)]
        assert [isinstance(error, RuntimeError) for error in errors] == [False] * 100 + [True]
