"""Each test runs on redis-py's lock and on ours, in the plain and the asyncio form.

A test that asks `is_ours` shows a difference, which the guide to switching must list.
"""

import asyncio
import inspect
import os
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
import redis
import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

import everlock
from everlock.redis_py import AsyncLocks, Locks
from leftovers import without_leftovers
from servers import PATIENCE, ROOT, Server, cluster, until

GUIDE = (ROOT / "docs/guides/switching.md").read_text()
FORMS = ["redis", "redis.asyncio", "everlock", "everlock.asyncio"]


class Blocking:
    """Calls the methods of an asyncio lock on a loop in another thread."""

    def __init__(self, lock, loop):
        vars(self).update(lock=lock, loop=loop)

    def run(self, function, *args, **kwargs):
        async def call():
            result = await function(*args, **kwargs)
            return self if result is self.lock else result

        return asyncio.run_coroutine_threadsafe(call(), self.loop).result()

    def __getattr__(self, name):
        value = getattr(self.lock, name)
        return (lambda *args, **kwargs: self.run(value, *args, **kwargs)) if callable(value) else value

    def __setattr__(self, name, value):
        setattr(self.lock, name, value)

    def __enter__(self):
        return self.run(self.lock.__aenter__)

    def __exit__(self, *error):
        return self.run(self.lock.__aexit__, *error)


class Form:
    def __init__(self, name, server, loop, query="?init=test"):
        self.is_ours, self.is_async = "everlock" in name, "asyncio" in name
        self.server, self.loop = server, loop
        if self.is_ours:
            client = everlock.Client(server.url + query, global_prefix="", node_timeout=10)
            self.locks = (AsyncLocks if self.is_async else Locks)(client)
        else:
            self.locks = (redis.asyncio if self.is_async else redis).Redis.from_url(server.url)

    def lock(self, *args, **kwargs):
        async def make():
            return self.locks.lock(*args, **kwargs)

        if self.is_async:
            return Blocking(asyncio.run_coroutine_threadsafe(make(), self.loop).result(), self.loop)
        return self.locks.lock(*args, **kwargs)

    def held(self, *args, **kwargs):
        lock = self.lock(*args, **kwargs)
        assert lock.acquire(blocking=False) is True
        return lock

    def expired(self, name, **kwargs):
        lock = self.held(name, timeout=1, **kwargs)
        until(lambda: not lock.owned() and not lock.locked())
        return lock

    def ttl(self, name):
        return self.server.redis.pttl(name) / 1000

    def differs(self, words):
        """Whether this is our lock. The guide must have these words."""
        assert words in GUIDE
        return self.is_ours


@pytest.fixture(scope="module")
def loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield loop
    loop.call_soon_threadsafe(loop.stop)


@pytest.fixture(params=FORMS)
def form(request, loop):
    with Server() as server, without_leftovers():
        yield Form(request.param, server, loop)


@pytest.fixture(params=FORMS)
def lasting_form(request: pytest.FixtureRequest, loop: asyncio.AbstractEventLoop) -> Iterator[Form]:
    """On one primary as in production, where our lease is 30 s."""
    with cluster(1) as (server,), without_leftovers():
        yield Form(request.param, server, loop, query="")


def raises(kind, name="job"):
    return pytest.raises(kind, check=lambda error: type(error) is kind and error.lock_name == name)


@pytest.mark.parametrize(("theirs", "ours"), [(redis.Redis, Locks), (redis.asyncio.Redis, AsyncLocks)])
def test_the_parameters_have_the_same_names_order_and_defaults(theirs, ours):
    def parameters(function):
        listed = inspect.signature(function).parameters.values()
        return [(it.name, it.kind, it.default) for it in listed if it.name != "min_hold"]

    assert parameters(theirs.lock) == parameters(ours.lock)
    locks = theirs().lock("job"), ours(everlock.Client.memory()).lock("job")
    for method in ("acquire", "release", "extend", "reacquire", "owned", "locked"):
        theirs, ours = (getattr(lock, method) for lock in locks)
        assert parameters(theirs) == parameters(ours)
        assert inspect.iscoroutinefunction(theirs) == inspect.iscoroutinefunction(ours)


def test_the_arguments_become_attributes(form):
    def attributes(it):
        return (
            it.name,
            it.timeout,
            it.sleep,
            it.blocking,
            it.blocking_timeout,
            it.thread_local,
            it.raise_on_release_error,
        )

    assert attributes(form.lock("job")) == ("job", None, 0.1, True, None, True, True)
    assert attributes(form.lock("job", 9, 0.2, False, 3, None, 0, False)) == ("job", 9, 0.2, False, 3, False, False)


def test_one_object_holds_the_lock_at_a_time(form):
    first, second = form.lock("job"), form.lock("job")
    assert (first.locked(), first.owned()) == (False, False)
    assert first.acquire() is True
    assert second.acquire(blocking=False) is False
    assert (first.locked(), first.owned(), second.locked(), second.owned()) == (True, True, True, False)
    with raises(LockError):
        second.release()
    assert first.release() is None
    assert (first.locked(), first.owned()) == (False, False)
    assert second.acquire(blocking=False) is True


def test_an_object_is_not_reentrant_and_can_be_used_again(form):
    lock = form.held("job")
    assert not lock.acquire(blocking=False) and not lock.acquire(blocking_timeout=0.2)
    assert lock.owned()
    lock.release()
    with raises(LockError):
        lock.release()
    assert lock.acquire()


def test_with_gives_the_lock_and_releases_it_after_an_error(form):
    lock = form.lock("job", timeout=100)
    with pytest.raises(KeyError), lock as entered:
        assert entered is lock and lock.owned()
        raise KeyError
    assert not lock.locked()


@pytest.mark.parametrize(
    "options",
    [
        {"blocking": False},
        {"blocking_timeout": 0},
        {"blocking_timeout": -1},
        {"blocking": False, "blocking_timeout": 900},
    ],
)
def test_a_busy_lock_is_refused_without_a_wait(form, options):
    form.held("job")
    assert form.lock("job", **options).acquire() is False
    assert form.lock("job").acquire(**options) is False
    with raises(LockError), form.lock("job", **options):
        pytest.fail("the work has run")


def test_a_wait_ends_at_its_timeout(form):
    form.held("job")
    for lock, arguments in [
        (form.lock("job", blocking_timeout=0.5, sleep=0.01), {}),
        (
            form.lock("job", blocking=False, blocking_timeout=900),
            {"blocking": True, "blocking_timeout": 0.5, "sleep": 0.01},
        ),
    ]:
        asked = time.monotonic()
        assert lock.acquire(**arguments) is False
        assert time.monotonic() - asked > 0.4


def test_a_waiter_gets_the_lock_after_the_release(form):
    holder = form.held("job")
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(form.lock("job").acquire)
        time.sleep(0.3)
        assert not waiter.done()
        holder.release()
        assert waiter.result(PATIENCE)


def test_a_wait_that_is_shorter_than_the_sleep(form):
    form.held("job", timeout=4)
    is_acquired = form.lock("job", sleep=900, blocking_timeout=PATIENCE).acquire()
    assert is_acquired == form.differs("`sleep` has no effect")


@pytest.mark.parametrize("timeout", [2, 2.5])
def test_the_lock_ends_at_its_timeout(form, timeout):
    asked = time.monotonic()
    lock = form.held("job", timeout=timeout)
    assert 0 < form.ttl("job") <= timeout
    assert form.lock("job", blocking_timeout=PATIENCE).acquire()
    assert time.monotonic() - asked > timeout - 0.1 and not lock.owned()


@pytest.mark.parametrize("timeout", [None, 0, 3600])
def test_the_key_of_a_long_lock(form, timeout):
    form.held("job", timeout=timeout)
    if form.differs("whichever is less"):
        assert 0 < form.ttl("job") <= 30
    else:
        assert form.ttl("job") > 3000 if timeout else form.ttl("job") < 0


def test_an_expired_lock_is_not_owned_and_leaves_its_successor_alone(form):
    lock, successor = form.expired("job"), form.held("job", timeout=50)
    for call in (lambda: lock.extend(5), lambda: lock.extend(0, replace_ttl=True), lock.reacquire, lock.release):
        with raises(LockNotOwnedError):
            call()
    with raises(LockError):
        lock.release()
    assert successor.owned()
    successor.release()
    lock.timeout = 50
    assert lock.acquire(blocking=False) and lock.owned()


def test_an_expired_lock_can_be_acquired_again_without_a_release(form):
    lock = form.expired("job")
    lock.timeout = 50
    assert lock.acquire(blocking=False) and form.ttl("job") > 1
    lock.release()
    assert not lock.locked()


@pytest.mark.parametrize("is_released", [False, True])
def test_the_end_of_with_after_the_lock_has_ended(form, is_released, caplog):
    def work(**options):
        with form.lock("job", timeout=50 if is_released else 1, **options) as lock:
            lock.release() if is_released else until(lambda: not lock.owned())

    with raises(LockError if is_released else LockNotOwnedError):
        work()
    caplog.clear()
    work(raise_on_release_error=False)
    assert any("owned" in message or "released" in message for message in caplog.messages)


@pytest.mark.parametrize(
    ("move", "lasts"),
    [
        (lambda lock: lock.extend(1) and lock.extend(1.5), 5.5),
        (lambda lock: lock.extend(4, replace_ttl=True), 5),
        (lambda lock: lock.reacquire(), 4),
        (lambda lock: lock.extend(0, True) and lock.extend(-900) and lock.extend(0), 3),
    ],
    ids=["adds", "replaces", "reacquires", "stays"],
)
def test_the_end_moves(form, move, lasts):
    asked = time.monotonic()
    lock = form.held("job", timeout=3)
    held = time.monotonic()
    time.sleep(1)
    assert move(lock) is True
    slowness = time.monotonic() - asked - 1
    until(lambda: not lock.owned())
    ended = time.monotonic()
    assert ended - asked > lasts - 0.1
    assert ended - held < lasts + slowness + 3


def test_an_end_that_is_moved_closer(form):
    lock = form.held("job", timeout=50)
    assert lock.extend(5, replace_ttl=True)
    assert (form.ttl("job") > 5) == form.differs("never shortens")


def test_only_a_held_lock_with_a_timeout_moves(form):
    for lock in (form.lock("job", timeout=5), form.held("job")):
        for call in (lambda lock=lock: lock.extend(5), lock.reacquire):
            with raises(LockError):
                call()
    endless = form.held("endless", timeout=0)
    with raises(LockNotOwnedError, "endless"):
        endless.extend(5)
    assert endless.reacquire() and endless.owned()


@pytest.mark.parametrize("form", ["redis", "everlock"], indirect=True)
def test_other_threads_see_the_acquisition_only_without_thread_local(form):
    with ThreadPoolExecutor(1) as other:
        lock = form.held("job", timeout=50)
        is_ours = form.differs("`AttributeError`")
        for call in (lock.release, lock.reacquire):
            with raises(LockError) if is_ours else pytest.raises(AttributeError):
                other.submit(call).result()
        assert not is_ours or not other.submit(lock.owned).result()
        lock.release()

        lock = form.held("job", timeout=50, thread_local=False)
        assert other.submit(lock.owned).result() and other.submit(lock.extend, 5).result()
        other.submit(lock.release).result()
        assert not lock.owned() and not lock.locked()


@pytest.mark.parametrize("form", ["redis", "everlock"], indirect=True)
@pytest.mark.parametrize("thread_local", [True, False])
def test_a_late_thread_and_its_successor_share_an_object(form, thread_local):
    lock = form.expired("job", thread_local=thread_local)
    lock.timeout = 50
    with ThreadPoolExecutor(1) as successor:
        assert successor.submit(lock.acquire).result()
        if thread_local or form.differs("its successor"):
            with raises(LockNotOwnedError):
                lock.release()
            successor.submit(lock.release).result()
        else:
            lock.release()
        assert not lock.locked()


@pytest.mark.parametrize("form", ["redis.asyncio", "everlock.asyncio"], indirect=True)
@pytest.mark.parametrize("run", [lambda it: it, asyncio.ensure_future], ids=["directly", "in a task"])
def test_a_late_task_and_its_successor_share_an_object(form, run):
    async def successor():
        return await run(lock.acquire())

    async def main():
        await run(lock.acquire())
        lock.timeout = 50
        assert await asyncio.create_task(successor())
        try:
            await run(lock.release())
        except LockNotOwnedError:
            return await lock.locked()
        return False

    lock = form.locks.lock("job", timeout=1)
    assert asyncio.run_coroutine_threadsafe(main(), form.loop).result() == form.differs("its successor")


@pytest.mark.parametrize("form", ["redis.asyncio", "everlock.asyncio"], indirect=True)
def test_other_tasks_extend_at_the_same_time_and_release(form):
    async def main():
        await asyncio.create_task(lock.acquire())
        await asyncio.gather(*(lock.extend(1) for _ in range(5)))
        await asyncio.sleep(4)
        await asyncio.create_task(lock.release())

    lock = form.locks.lock("job", timeout=2)
    asyncio.run_coroutine_threadsafe(main(), form.loop).result()
    assert not form.server.redis.exists("job")


@pytest.mark.parametrize("form", ["redis.asyncio", "everlock.asyncio"], indirect=True)
def test_a_task_acquires_its_expired_lock_again_through_another_task(form):
    async def main():
        await lock.acquire()
        lock.timeout = 50
        assert await asyncio.create_task(lock.acquire())
        assert await lock.owned()
        await lock.release()

    lock = form.locks.lock("job", timeout=1)
    asyncio.run_coroutine_threadsafe(main(), form.loop).result()
    assert not form.server.redis.exists("job")


def test_other_kinds_of_numbers(lasting_form):
    form = lasting_form
    lock = form.held("job", timeout=Decimal(20))
    assert lock.extend(Decimal("1.5")) and 15 < form.ttl("job") < 22
    assert not form.lock("job", timeout=True, blocking_timeout=False).acquire()


def test_a_key_of_another_type(form):
    form.server.redis.hset("job", "field", 1)
    if form.differs("another type"):
        with pytest.raises(everlock.EverlockError, match="no lock"):
            form.lock("job").acquire(blocking=False)
    else:
        assert not form.lock("job").acquire(blocking=False)


@pytest.mark.parametrize("stall", [0.5, 2])
def test_a_server_that_stalls(form, stall):
    if form.is_ours:
        # This client has the default timeout.
        form.locks = type(form.locks)(everlock.Client(form.server.url + "?init=test", global_prefix=""))
    lock, other = form.lock("job", timeout=40), form.lock("other")
    assert lock.acquire()
    process = form.server.redis.info()["process_id"]
    for call in (lambda: lock.extend(10), lock.reacquire, lock.locked, lambda: other.acquire(blocking=False)):
        os.kill(process, signal.SIGSTOP)
        (timer := threading.Timer(stall, os.kill, [process, signal.SIGCONT])).start()
        try:
            assert call() is True
        finally:
            timer.join()


def test_a_free_lock_is_acquired_after_a_stall_that_ends_the_connection(form):
    events = []
    if form.is_ours:
        client = everlock.Client(form.server.url + "?init=test", global_prefix="", on_event=events.append)
        form.locks = type(form.locks)(client)
    assert form.lock("other").acquire()
    process = form.server.redis.info()["process_id"]
    os.kill(process, signal.SIGSTOP)
    (timer := threading.Timer(2.8, os.kill, [process, signal.SIGCONT])).start()
    try:
        assert form.lock("job", timeout=40).acquire(blocking=False)
    finally:
        timer.join()
    assert not form.lock("job").acquire(blocking=False)
    # All tries of a call are one wait.
    assert [it.kind for it in events if it.name == "job"] == (["acquired", "refused"] if form.is_ours else [])


def test_the_forms_of_a_name(form):
    form.held("größe:7")
    form.held(7)
    for name in ("größe:7".encode(), memoryview("größe:7".encode()), "7"):
        assert form.lock(name).locked() and not form.lock(name).acquire(blocking=False)


@pytest.mark.parametrize("name", ["", b"\xff", "n" * 1025, "a~b"])
def test_unusual_names(form, name):
    if form.differs("1,024 bytes"):
        with pytest.raises(ValueError, match=r"name|resource"):
            form.held(name)
    else:
        form.held(name)


def test_a_bad_timeout(form):
    is_ours = form.differs("below 10 ms")
    with pytest.raises(ValueError if is_ours else redis.ResponseError, match=r"at least 0\.01|invalid expire time"):
        form.held("job", timeout=-1)
    assert not form.server.redis.exists("job")


def test_a_chosen_token_and_a_class_of_ones_own(form):
    lock = form.lock("job")
    if form.differs("`acquire(token=…)`"):
        with pytest.raises(ValueError, match=r"Client\.manual"):
            lock.acquire(token="mine")
        with pytest.raises(AttributeError, match=r"Client\.manual"):
            lock.local.token = b"mine"
        with pytest.raises(TypeError, match="lock_class"):
            form.lock("job", lock_class=redis.lock.Lock)
        assert form.server.redis.dbsize() == 0
    else:
        assert lock.acquire(token="mine") and form.server.redis.get("job") == b"mine"


def test_a_key_that_someone_deletes(form):
    lock = form.held("job", timeout=50)
    form.server.redis.delete("job")
    assert lock.owned() == form.differs("`owned()` asks no server")
    with raises(LockNotOwnedError):
        lock.reacquire()
    assert not lock.owned()


def test_a_server_that_is_down(lasting_form):
    form = lasting_form
    lock, other = form.held("job", timeout=50), form.lock("other", blocking_timeout=1)
    form.server.close()
    for call in (other.acquire, other.locked, lambda: lock.extend(5), lock.reacquire):
        with pytest.raises(redis.ConnectionError):
            call()
    if form.differs("repeats the release"):
        assert lock.owned()
        lock.release()
    else:
        with pytest.raises(redis.ConnectionError):
            lock.release()


@pytest.mark.parametrize("form", ["redis", "everlock"], indirect=True)
def test_a_release_of_an_expired_lock_during_an_exit(form):
    lock = form.expired("job")
    with pytest.raises(SystemExit if form.differs("`SystemExit`") else LockNotOwnedError):
        try:
            raise SystemExit
        finally:
            lock.release()
