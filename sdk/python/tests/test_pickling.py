"""Clients that reach other processes by `pickle`, and copies of them."""

import asyncio
import copy
import gc
import multiprocessing
import pickle
from concurrent.futures import ProcessPoolExecutor

import pytest

import everlock
from everlock.redis_py import Locks
from servers import PATIENCE, Server


def pickled(value):
    return pickle.loads(pickle.dumps(value))


def try_lock(locks, name):
    return locks.once(name)(lambda: "acquired")()


def try_lock_async(locks, name):
    @locks.once(name)
    async def job():
        return "acquired"

    return asyncio.run(job())


@pytest.mark.parametrize("start", ["forkserver", "spawn"])
@pytest.mark.parametrize("work", [try_lock, try_lock_async])
def test_a_spawned_process_shares_the_locks_of_its_client(nodes, name, work, start):
    locks = everlock.Client(
        (node.url for node in nodes), global_prefix="app", identity="shop", prefix="staging", node_timeout=10
    )
    with ProcessPoolExecutor(1, multiprocessing.get_context(start)) as pool:
        with locks.lock(name) as held:
            assert pool.submit(work, locks, name).result(PATIENCE) is None
            assert held.valid
        assert pool.submit(work, locks, name).result(PATIENCE) == "acquired"


@pytest.mark.parametrize("duplicate", [pickled, copy.deepcopy])
def test_a_copy_connects_at_its_first_use(duplicate):
    with Server() as server:

        def connections():
            return server.redis.info("stats")["total_connections_received"]

        before = connections()
        locks = everlock.Client(f"{server.url}?init=test", node_timeout=10)
        other = duplicate(locks)
        assert connections() == before
        with locks.lock("job"):
            assert try_lock(other, "job") is None


class Named(everlock.Client):
    def __init__(self, urls):
        self.events = []
        super().__init__(urls, node_timeout=10, on_event=self.count)

    def count(self, event):
        self.events.append(event)


@pytest.mark.parametrize("duplicate", [pickled, copy.deepcopy])
def test_a_copy_keeps_its_class_and_its_callback(nodes, name, duplicate):
    locks = Named([node.url for node in nodes])
    other = duplicate(locks)
    assert try_lock(other, name) == "acquired"
    assert (type(other), len(other.events), locks.events) == (Named, 2, [])


@pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("duplicate", [pickle.dumps, copy.deepcopy])
def test_what_belongs_to_one_process_refuses_with_a_remedy(locks, name, duplicate):
    with locks.lock(name) as held:
        for value, message in [
            (everlock.Client("memory://"), "everlock.Client with memory://.*use a redis:// URL"),
            (everlock.Client.memory(), "everlock.Client with memory://.*use a redis:// URL"),
            (held, "everlock.Held .*pass its token"),
            (locks.lock(name), "everlock.Lock .*pass the Client"),
            (locks.rw_lock(name), "everlock.Lock .*pass the Client"),
        ]:
            with pytest.raises(TypeError, match=message):
                duplicate(value)
        gc.collect()
        assert held.valid


def test_shallow_copies_share_their_locks():
    locks = everlock.Client.memory()
    with copy.copy(locks.lock("job")) as held:
        assert try_lock(copy.copy(locks), "job") is None
        assert copy.copy(held).token == held.token
    with (lock := Locks(locks).lock("other")):
        assert copy.copy(lock).owned()
