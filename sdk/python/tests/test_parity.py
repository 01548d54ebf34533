"""Each test runs on real servers, and in memory."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

import pytest

import everlock
from everlock import Client
from servers import PATIENCE, until

MONTH = 31 * 86_400


@pytest.fixture(params=["redis", "memory"])
def client(request: pytest.FixtureRequest) -> Client:
    return request.getfixturevalue("locks") if request.param == "redis" else Client("memory://", node_timeout=10)


def take(lock: everlock.Lock) -> int:
    with lock as held:
        return held.token


def is_refused(lock: everlock.Lock) -> bool:
    if is_granted := lock.acquire(blocking=False):
        lock.release()
    return not is_granted


def test_a_grant_with_the_highest_limits(client: Client, name: str) -> None:
    others = [f"{number} of {name}" for number in range(99)]
    with client.lock(name, also=others, lease=timedelta(minutes=5), min_hold=MONTH, note="n" * 91) as held:
        assert len(str(held.token)) == 16 and set(held.tokens) == {name, *others} and held.permits == []
        assert 150 < held.remaining() <= 300 and not held.wait_lost(0)
        assert client.lock(others[0]).locked()
    status = client.status(name)
    assert status.finished and status.holders[0].note == "n" * 91 and not held.valid
    assert status.holders[0].remaining == pytest.approx(MONTH, abs=2 * PATIENCE)


@pytest.mark.parametrize(
    "options",
    [
        {"lease": 0.005},
        {"lease": 301},
        {"min_hold": MONTH + 1},
        {"note": "n" * 92},
        {"also": ["other"], "fifo": True},
        {"also": list(map(str, range(100)))},
    ],
)
def test_an_option_beyond_its_limits(client: Client, name: str, options: dict[str, Any]) -> None:
    with pytest.raises(ValueError):
        client.lock(name, **options).hold()


def test_the_minimum_hold_of_a_shared_lock_is_at_most_the_maximum_lease(client: Client, name: str) -> None:
    for lock in [client.semaphore(name, 2, min_hold=301), client.rw_lock(name, min_hold=301).read()]:
        with pytest.raises(ValueError):
            lock.hold()


def test_waits_outlast_holds(client: Client, name: str) -> None:
    stuck = client.lock(name, lease=2, max_hold=0.01).hold()
    tokens = [take(client.lock(name, min_hold=0.1, wait=PATIENCE)) for _ in range(3)]
    assert stuck.token < tokens[0] < tokens[1] < tokens[2] and stuck.wait_lost(PATIENCE)
    with pytest.raises(everlock.LockLost):
        stuck.release()


def test_a_job_runs_once_until_it_is_revoked(client: Client, name: str) -> None:
    job = client.once(name, lease=60, min_hold=3600, max_hold=3600, note="web-1")(str)
    assert (job(1), job(2)) == ("1", None)
    client.close()
    assert [(it.name, it.kind) for it in client.list(name)] == [(name, "finished")]
    assert [it.note for it in client.revoke(name)] == ["web-1"]
    assert until(lambda: job(3)) == "3"


def test_a_queue_keeps_its_order(client: Client, name: str) -> None:
    lock, turns = client.lock(name, fifo=True), []
    with ThreadPoolExecutor(4) as pool, lock:
        for _ in range(4):
            turns.append(pool.submit(take, lock))
            until(lambda: client.status(name).queue_length == len(turns))
        assert client.status(name).waiters >= len(turns)
    tokens = [turn.result() for turn in turns]
    assert tokens == sorted(tokens)


def test_a_waiting_writer_keeps_later_readers_out(client: Client, name: str) -> None:
    lock = client.rw_lock(name)
    with ThreadPoolExecutor() as pool, lock.read() as reader, lock.read():
        writer = pool.submit(take, lock.write())
        until(lambda: is_refused(lock.read()))
    assert writer.result() > reader.token


def test_permits_are_counted(client: Client, name: str) -> None:
    with client.semaphore(name, 3, take=2) as two, client.semaphore(name, 3) as third:
        assert sorted(two.permits + third.permits) == [1, 2, 3]
        with pytest.raises(everlock.Contended):
            client.semaphore(name, 5, wait=0.05).hold()


def test_a_revoked_task_keeps_its_lock_until_the_release(client: Client, name: str) -> None:
    async def main() -> None:
        lock = client.lock(name, lease=300)
        held = await lock.hold_async()
        (listed,) = await client.list_async(name)
        await client.revoke_async(name, listed.holders[0].acquisition)
        assert (await client.status_async(name)).holders[0].revoked
        assert not await lock.acquire_async(timeout=0.05)
        await held.release_async()
        assert not await held.wait_lost_async()
        assert await lock.acquire_async(timeout=PATIENCE)
        await lock.release_async()
        await client.close_async()

    asyncio.run(main())
