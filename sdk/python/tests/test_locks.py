"""Locks within one process."""

import asyncio
import gc
import json
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import timedelta

import pytest

import everlock
from servers import EVERLOCK, PATIENCE, Server, cluster, flags, free_address, listens, running, until


def take_turns(clients):
    """Fifty threads get one lock, alone and with rising tokens."""
    tokens, inside = [], threading.Lock()

    def turn(lock):
        with lock as held:
            assert inside.acquire(blocking=False)
            tokens.append(held.token)
            time.sleep(0.001)
            inside.release()

    shared = [client.lock("turns", wait=PATIENCE) for client in clients]
    with ThreadPoolExecutor(50) as pool:
        list(pool.map(turn, shared * (100 // len(shared))))
    assert len(tokens) == 100 and tokens == sorted(set(tokens))


def test_fifty_threads_take_turns_with_a_dead_node(caplog):
    with cluster() as servers:
        servers[0].close()
        take_turns([everlock.Client([it.url for it in servers], node_timeout=10) for _ in range(2)])
    assert any(it.name == "everlock" and servers[0].address[0] in it.getMessage() for it in caplog.records)


def test_one_text_can_list_all_nodes(nodes, rival, name):
    listed = everlock.Client(", ".join(node.url + "?db=0" for node in nodes), node_timeout=10)
    with listed.lock(name):
        assert not rival.lock(name).acquire(blocking=False)


def test_fifty_threads_take_turns_in_memory():
    take_turns([everlock.Client.memory()])


def test_fifty_threads_take_turns_on_a_server_with_a_replica():
    with Server("--repl-diskless-sync-delay", 0) as primary, Server("--replicaof", *primary.address):
        until(lambda: primary.redis.info()["connected_slaves"])
        take_turns([everlock.Client(primary.url + "?init=test", node_timeout=10) for _ in range(2)])


def test_servers_that_are_down_or_not_prepared():
    with Server() as server, pytest.raises(everlock.ConfigurationError, match=r"\?init="):
        everlock.Client(server.url, node_timeout=10).lock("a").acquire()
    with pytest.raises(everlock.Unavailable) as caught:
        everlock.Client(server.url.replace("//", "//:secret@")).lock("a").acquire()
    assert "secret" not in str(caught.value)


def test_other_clients_share_the_name(nodes, locks):
    name, address = "räksmörgås 1", free_address()
    listen = "{}:{}".format(*address)

    def acquire_over_http():
        body = json.dumps({"key": name, "wait": 300, "lease": 120_000, "softFail": True}).encode()
        request = urllib.request.Request(f"http://{listen}/lock/acquire", body, {"content-type": "application/json"})
        return json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request))

    with running(EVERLOCK, "serve", "--node-timeout=10s", "--listen", listen, *flags(nodes)) as proxy:
        until(lambda: listens(address))
        with locks.lock(name) as held:
            assert acquire_over_http()["code"] == "contended"
            assert (
                subprocess.call(
                    [EVERLOCK, "lock", name, "--if-held=fail", "--node-timeout=10s", *flags(nodes), "--", "true"]
                )
                == 75
            )
        assert until(lambda: acquire_over_http().get("fencingToken")) > held.token
        assert not locks.lock(name).acquire(blocking=False)
        proxy.kill()


def test_the_lock_of_redis_py_is_shared_without_a_prefix():
    with Server() as server:
        ours = everlock.Client(server.url + "?init=test", global_prefix="", node_timeout=10).lock("a")
        with ours:
            assert not server.redis.lock("a").acquire(blocking=False)
        with server.redis.lock("a", timeout=PATIENCE):
            assert not ours.acquire(blocking=False)


def test_each_with_releases_its_own_permit_also_in_another_thread(locks, name):
    permits = locks.semaphore(name, 3)

    def dependency():
        with permits as held:
            yield held

    generators = [dependency() for _ in range(3)]
    holds = [next(generator) for generator in generators]
    assert sorted(held.permits for held in holds) == [[1], [2], [3]]
    with ThreadPoolExecutor() as pool:
        with pytest.raises(RuntimeError, match="hold"):
            pool.submit(permits.release).result()
        pool.submit(list, generators[1]).result()
    assert [held.valid for held in holds] == [True, False, True]
    with ExitStack() as stack:
        holds.append(stack.enter_context(permits))
    list(generators[0])
    assert [held.valid for held in holds] == [False, False, True, False]


def test_tasks_share_a_read_lock(locks, name):
    reader = locks.rw_lock(name, lease=timedelta(minutes=1)).read()

    async def read(number):
        async with reader as held:
            await asyncio.sleep(number % 7 / 50)
            assert held.remaining() > 10
        assert not held.valid and not await held.wait_lost_async()

    async def main():
        await asyncio.gather(*map(read, range(50)))

    asyncio.run(main())
    assert not reader.locked()


def test_a_loop_that_watches_no_sockets_serves_waiters(locks, name):
    class AsOnWindows(asyncio.SelectorEventLoop):
        def add_reader(self, *_):
            raise NotImplementedError

    async def turn():
        async with locks.lock(name) as held:
            return held.token

    async def main():
        async with locks.lock(name):
            cancelled, *waiters = [asyncio.create_task(turn()) for _ in range(10)]
            await asyncio.sleep(0.05)
            cancelled.cancel()
        return await asyncio.gather(*waiters)

    with closing(AsOnWindows()) as loop:
        assert len(set(loop.run_until_complete(asyncio.wait_for(main(), PATIENCE)))) == 9
    until(lambda: all(thread.name != "everlock-bell" for thread in threading.enumerate()))


def test_the_garbage_collector_releases_nothing(nodes, rival, name):
    assert everlock.Client([node.url for node in nodes], node_timeout=10).lock(name).acquire()
    gc.collect()
    assert not rival.lock(name).acquire(timeout=0.5)


def test_a_thousand_cancelled_tasks_leave_no_lock(nodes, locks, name):
    granted = []

    async def hold(number):
        async with locks.lock(f"{name}{number // 2}", lease=300):
            granted.append(number)
            await asyncio.sleep(number % 3 / 100)

    async def cancel(number):
        task = asyncio.create_task(hold(number))
        await asyncio.sleep(number % 11 / 200)
        # A grant may arrive while the loop is blocked, so that nobody collects it.
        time.sleep(number % 2 / 1000)
        task.cancel()
        await asyncio.wait([task])
        return task.cancelled() or bool(task.result())

    async def main():
        cancelled = first = 0
        while cancelled < 1000 or not granted:
            cancelled += sum(await asyncio.gather(*map(cancel, range(first, first + 20))))
            first += 20

    asyncio.run(main())
    until(lambda: not any(node.redis.keys(f"Evermind:anonymous:{name}*") for node in nodes))


def test_once_skips_a_job_that_has_run(locks, rival, name):
    async def later(value):
        return value

    assert [client.once(name, min_hold=3300)(str)(7) for client in (locks, rival)] == ["7", None]
    assert locks.status(name).finished
    assert [asyncio.run(client.once(name + "2", min_hold=60)(later)(7)) for client in (locks, rival)] == [7, None]
    with pytest.raises(everlock.Contended):
        locks.once(name + "3")(locks.lock(name, wait=0).hold)()


def test_an_operator_lists_and_revokes(locks, rival, name):
    with pytest.raises(everlock.LockLost, match="revoked"), locks.lock(name, also="other", note="web-1") as held:
        assert set(held.tokens) == {name, "other"}
        (listed,) = asyncio.run(rival.list_async(name))
        assert (listed.name, listed.kind, listed.holders[0].note) == (name, "exclusive", "web-1")
        assert asyncio.run(rival.revoke_async(name, listed.holders[0].acquisition))[0].revoked
        assert held.wait_lost(PATIENCE)
    assert rival.revoke(name) == rival.list(name) == asyncio.run(rival.status_async(name)).holders == ()


@pytest.mark.parametrize(
    ("error", "argument", "call"),
    [
        (TypeError, "urls", lambda _: everlock.Client(None)),
        (ValueError, "urls", lambda _: everlock.Client([])),
        (ValueError, "urls", lambda _: everlock.Client("http://:secret@127.0.0.1:1")),
        (ValueError, "ca_file", lambda _: everlock.Client("rediss://127.0.0.1:1", ca_file="missing")),
        (TypeError, "key_file", lambda _: everlock.Client("rediss://127.0.0.1:1", cert_file=__file__)),
        (TypeError, "name", lambda it: it.lock(b"a")),
        (ValueError, "name", lambda it: it.lock("")),
        (ValueError, "name", lambda it: it.lock("\ud800")),
        (TypeError, "also", lambda it: it.lock("a", also=[1])),
        (TypeError, "lease", lambda it: it.lock("a", lease="10s")),
        (ValueError, "lease", lambda it: it.lock("a", lease=float("nan"))),
        (ValueError, "lease", lambda it: it.lock("a", lease=float("inf")).acquire()),
        (ValueError, "lease", lambda it: it.lock("a", lease=0).acquire()),
        (ValueError, "min_hold", lambda it: it.lock("a", min_hold=1e30).acquire()),
        (ValueError, "wait", lambda it: it.lock("a", wait=-1)),
        (TypeError, "wait", lambda it: it.lock("a", wait=True)),
        (TypeError, "fifo", lambda it: it.lock("a", fifo="no")),
        (ValueError, "note", lambda it: it.lock("a", note="n" * 200)),
        (ValueError, "permits", lambda it: it.semaphore("a", 0)),
        (ValueError, "take", lambda it: it.semaphore("a", 2, take=3)),
        (ValueError, "acquisition", lambda it: it.revoke("a", "x")),
        (TypeError, "job", lambda it: it.once("a")(lambda: (yield))),
        (TypeError, "job", lambda it: it.once("a")(lambda: asyncio.sleep(0))()),
    ],
)
def test_a_bad_argument_is_named(error, argument, call):
    with pytest.raises(error, match=argument) as caught:
        call(everlock.Client.memory())
    assert "secret" not in str(caught.value)
