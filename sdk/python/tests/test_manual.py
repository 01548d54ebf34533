"""Locks that one process takes and another releases."""

import asyncio
import contextlib
import re
import time

import pytest

import everlock
from leftovers import without_leftovers
from servers import PATIENCE, Server, output, until


@pytest.fixture(params=["redis", "memory"])
def client(request):
    return request.getfixturevalue("locks") if request.param == "redis" else everlock.Client.memory()


def test_another_process_extends_and_releases_the_lock(nodes, locks, name):
    taking = f"grant = locks.manual.acquire({name!r}, lease=100)\nprint(grant.owner, grant.token, grant.validity)"
    owner, token, validity = output(nodes, taking)
    assert 0 < float(validity) <= 100
    with pytest.raises(everlock.Contended, match=re.escape(name)):
        locks.lock(name, wait=0).hold()
    assert 100 < locks.manual.extend(name, owner, lease=200) <= 200
    locks.manual.release(name, owner)
    with locks.lock(name, wait=PATIENCE) as held:
        assert held.token > int(token)


def test_only_the_owner_extends_and_releases(client, name):
    async def main():
        manual = client.manual
        first = await manual.acquire_async(name, lease=100, note="scheduler")
        assert client.status(name).holders[0].note == "scheduler"
        with pytest.raises(everlock.Contended):
            await manual.acquire_async(name, lease=100, wait=0.1)
        assert await manual.extend_async(name, first.owner, lease=200) > 100
        await manual.release_async(name, first.owner)
        second = manual.acquire(name, lease=100, wait=PATIENCE, fifo=True)
        assert second.owner != first.owner and second.token > first.token
        with pytest.raises(everlock.LockLost, match=re.escape(name)):
            manual.extend(name, first.owner, lease=100)
        with pytest.raises(everlock.LockLost, match=re.escape(name)):
            await manual.release_async(name, first.owner)
        client.revoke(name)
        with pytest.raises(everlock.LockLost):
            manual.extend(name, second.owner, lease=100)

    asyncio.run(main())


def test_nothing_renews_the_lock(client, name):
    asked = time.monotonic()
    client.manual.acquire(name, lease=2)
    client.lock(name, wait=PATIENCE).hold().release()
    assert time.monotonic() - asked >= 2


def test_a_cancelled_acquire_leaves_no_lock(client, name):
    async def main():
        task = asyncio.create_task(client.manual.acquire_async(name, lease=300))
        await asyncio.sleep(0)
        # The loop is blocked until the lock is granted, so the task never gets its owner id.
        until(client.lock(name).locked)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        assert task.cancelled()

    asyncio.run(main())
    client.lock(name, wait=PATIENCE).hold().release()


def test_a_loss_does_not_replace_an_exit(client, name):
    with pytest.raises(SystemExit):
        try:
            raise SystemExit
        finally:
            client.manual.release(name, "nobody")


def test_bad_arguments_name_their_cause(client, name):
    manual = client.manual
    for call, cause in [
        (lambda: manual.acquire(name, lease=0), "lease must be at least"),
        (lambda: manual.acquire(name, lease=None), "lease must be a number"),
        (lambda: manual.acquire(name, lease=301), "lease is 301000 ms.*call extend"),
        (lambda: manual.extend(name, "owner", lease=301), "lease is 301000 ms.*call extend"),
        (lambda: manual.acquire("", lease=1), "name"),
        (lambda: manual.extend(name, "", lease=1), "owner"),
        (lambda: manual.extend(name, "owner", lease=-1), "lease must be at least"),
        (lambda: manual.release(name, None), "owner must be a str"),
    ]:
        with pytest.raises((ValueError, TypeError), match=cause):
            call()
    assert not client.lock(name).locked()


def test_the_prefix_of_the_client_applies(nodes, locks, name):
    staging = everlock.Client([node.url for node in nodes], node_timeout=10, prefix="staging")
    grant = staging.manual.acquire(name, lease=100)
    assert locks.lock(f"staging:{name}").locked()
    staging.manual.release(name, grant.owner)


def test_a_short_pause_gets_one_warning(caplog):
    with Server() as server, without_leftovers():
        client = everlock.Client(server.url + "?init=30s&pause=5s", patience=PATIENCE)
        for name in ("first", "second"):
            client.manual.acquire(name, lease=30)
        assert sum("nothing renews a manual lock" in message for message in caplog.messages) == 1
