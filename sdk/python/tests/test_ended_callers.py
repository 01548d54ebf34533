"""A new thread, greenlet or client is not mistaken for one that has ended, although it may get the same number."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack

import pytest

from everlock import Client, Held
from everlock.redis_py import Locks
from leftovers import without_leftovers
from servers import PATIENCE, Server, output, until


def in_thread[T](work: Callable[[], T], number: int | None = None) -> tuple[int | None, Future[T]]:
    """Runs the work in a new thread, which gets this number if possible. Returns its number, and the outcome."""
    outcome: Future[T] = Future()

    def run(is_last_try: bool) -> None:
        if is_last_try or number in (None, threading.get_ident()):
            try:
                outcome.set_result(work())
            except Exception as error:
                outcome.set_exception(error)

    for tries_left in reversed(range(10)):
        # An ended thread gives up its number a little after `join`.
        time.sleep(0.02 if number else 0)
        (thread := threading.Thread(target=run, args=[tries_left == 0])).start()
        thread.join()
        if outcome.done():
            break
    return thread.ident, outcome


def test_a_new_thread_extends_the_lock_of_redis_py_after_an_ended_one_has_lost_it(
    nodes: list[Server], name: str
) -> None:
    locks = Locks(Client([node.url for node in nodes], node_timeout=10, global_prefix=""))
    lock = locks.lock(name, timeout=1, thread_local=False)
    release = threading.Event()
    # The first thread ends only after its successor has the lock.
    (first := threading.Thread(target=lambda: lock.acquire() and release.wait(PATIENCE))).start()
    until(lambda: lock.fencing_token)
    lock.timeout = 50
    assert lock.acquire(blocking_timeout=PATIENCE)
    release.set()
    first.join()
    assert in_thread(lambda: lock.owned() and lock.reacquire(), first.ident)[1].result()
    in_thread(lock.release, first.ident)[1].result()
    assert not lock.locked()


def test_a_new_thread_does_not_release_the_with_that_an_ended_one_has_begun(locks: Client, name: str) -> None:
    def dependency() -> Iterator[Held]:
        with lock as held:
            yield held

    lock, steps = locks.lock(name), dependency()
    number, held = in_thread(lambda: next(steps))
    with pytest.raises(RuntimeError, match="hold"):
        in_thread(lock.release, number)[1].result()
    assert held.result().valid
    steps.close()
    assert not lock.locked()


def test_a_new_thread_is_not_told_that_it_waits_for_itself(
    locks: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    lock = locks.lock(name)
    number, held = in_thread(lock.hold)
    with held.result():
        assert not in_thread(lambda: lock.acquire(timeout=1.3), number)[1].result()
    assert "wait for itself" not in caplog.text


def test_a_new_client_is_not_told_of_the_lock_of_a_dropped_one(caplog: pytest.LogCaptureFixture) -> None:
    with without_leftovers():
        clients = [Client.memory() for _ in range(20)]
        holds = [client.lock("job").hold() for client in clients]
        addresses = {id(client._connection) for client in clients}
        clients.clear()
        later = [Client.memory() for _ in range(200)]
        client = max(later, key=lambda it: id(it._connection) in addresses)
        with in_thread(client.lock("job").hold)[1].result():
            assert not client.lock("job").acquire(timeout=1.3)
        assert "wait for itself" not in caplog.text and all(held.valid for held in holds)


@pytest.mark.parametrize(
    "prelude",
    [
        "import gevent as green, gevent.monkey; gevent.monkey.patch_all(); finish = gevent.Greenlet.get",
        "import eventlet as green; green.monkey_patch(); finish = green.greenthread.GreenThread.wait",
    ],
    ids=["gevent", "eventlet"],
)
def test_greenlets_are_told_apart_from_ended_and_from_living_ones(nodes: list[Server], name: str, prelude: str) -> None:
    code = f"""
        {prelude}
        from everlock.redis_py import Locks
        lock = Locks(locks, allow_prefix=True).lock({name!r}, thread_local=False)
        def take(timeout):
            lock.timeout = timeout
            return lock.acquire()
        def run(*call):
            return finish(green.spawn(*call))
        run(take, 1)
        take(50)
        print(all(run(lock.owned) for _ in range(100)))
        lock.release()
        take(1)
        run(take, 50)
        print(lock.owned(), run(lock.owned))
        run(lock.release)
    """
    assert output(nodes, code) == ["True", "False", "True"]


def test_a_lock_does_not_keep_the_unfinished_withs_of_ended_threads() -> None:
    def work() -> None:
        with ExitStack() as stack:
            stack.enter_context(lock)
            stack.pop_all()
        lock.release()

    lock = Client.memory().lock("job")
    for _ in range(60):
        in_thread(work)[1].result()
    assert len(lock._open) < 20
