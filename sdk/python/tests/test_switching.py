"""Follows the guide to switching: old and new workers side by side, Celery, and a missing redis-py."""

import asyncio
import pickle
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import celery
import pytest
import redis

import everlock
import readme
from everlock.redis_py import AsyncLocks, Locks
from leftovers import without_leftovers
from servers import EVERLOCK, PATIENCE, ROOT, Server, running, until

GUIDE = (ROOT / "docs/guides/switching.md").read_text()
(EXAMPLE,) = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)


@pytest.fixture
def server():
    with Server() as server, without_leftovers():
        node = f"--node={server.url}?init=30s"
        subprocess.run([EVERLOCK, "cluster", "init", "--new", "--wait=1m", node], check=True, stdout=subprocess.DEVNULL)
        yield server


def new_locks(server, kind=Locks):
    return kind(everlock.Client(server.url + "?init=30s", global_prefix="", node_timeout=10))


@pytest.mark.parametrize("timeout", [None, 600])
@pytest.mark.parametrize("decodes", [False, True])
def test_old_and_new_workers_exclude_each_other_in_both_directions(server, timeout, decodes):
    old, new = redis.Redis.from_url(server.url, decode_responses=decodes), new_locks(server)
    for first, second in [(old, new), (new, old), (old, new)]:
        holder, rival = first.lock("job", timeout, thread_local=False), second.lock("job", timeout, thread_local=False)
        assert holder.acquire(blocking=False)
        assert rival.locked() and not rival.owned() and not rival.acquire(blocking_timeout=0.3)
        with ThreadPoolExecutor() as pool:
            waiter = pool.submit(rival.acquire, blocking_timeout=PATIENCE)
            holder.release()
            assert waiter.result()
        rival.release()


def test_fifty_unequal_workers_move_there_and_back_without_losing_an_update(server):
    def work(number):
        for turn in range(3):
            locks = news[number % len(news)] if (number + turn) % 2 else server.redis
            with locks.lock("count", timeout=[None, 30, 600][number % 3], sleep=0.05, blocking_timeout=PATIENCE):
                count = int(server.redis.get("counter") or 0)
                time.sleep(number % 5 / 500)
                server.redis.set("counter", count + 1)

    news = [new_locks(server) for _ in range(5)]
    with ThreadPoolExecutor(50) as pool:
        list(pool.map(work, range(50)))
    assert server.redis.get("counter") == b"150"


def test_a_holder_outlives_an_empty_restart_and_a_rival_is_told_of_the_pause(server):
    lock, rival = new_locks(server).lock("job", timeout=600), new_locks(server).lock("job", blocking_timeout=1)
    with lock:
        server.close()
        server.start()
        with pytest.raises(redis.ConnectionError):
            rival.acquire()
        assert lock.reacquire() and lock.owned()
        assert server.redis.exists("job")


def test_a_heartbeat_right_after_an_empty_restart_raises_no_error(server):
    async def main():
        async with new_locks(server, AsyncLocks).lock("task", timeout=600) as task_lock:
            with new_locks(server).lock("thread", timeout=600, thread_local=False) as thread_lock:
                server.close()
                server.start()
                assert all(await asyncio.gather(task_lock.extend(60), asyncio.to_thread(thread_lock.extend, 60)))
                assert server.redis.exists("task", "thread") == 2

    asyncio.run(main())


def test_only_a_throttle_with_a_minimum_hold_outlasts_its_lease(server):
    code = EXAMPLE.replace("redis://127.0.0.1:6379", server.url) + (
        'locks.lock("plain", timeout=600).acquire()\nlocks.lock("mail", timeout=600, min_hold=600).acquire()'
    )
    subprocess.run([sys.executable, "-c", code], check=True, timeout=PATIENCE)
    assert server.redis.ttl("plain") <= 30 < 500 < server.redis.ttl("mail")
    assert not server.redis.lock("mail").acquire(blocking=False)


def test_a_throttle_is_locked_after_its_release_and_tokens_rise(server):
    locks, tokens = new_locks(server), []
    for min_hold in (None, 600):
        with (lock := locks.lock("mail", timeout=600, min_hold=min_hold)):
            tokens.append(lock.fencing_token)
        assert lock.fencing_token is None and lock.locked() == bool(min_hold)
    assert tokens[0] < tokens[1]


def test_cancelled_tasks_leave_no_lock(server):
    async def work(name):
        async with locks.lock(name):
            await asyncio.sleep(PATIENCE)

    async def main():
        tasks = [asyncio.create_task(work(f"job{number % 10}")) for number in range(50)]
        for task in tasks:
            await asyncio.sleep(0.001)
            task.cancel()
        await (lock := locks.lock("job")).acquire()
        tasks.append(asyncio.create_task(lock.release()))
        tasks[-1].cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    locks = new_locks(server, AsyncLocks)
    asyncio.run(main())
    until(lambda: not server.redis.keys("job*"))


HEARTBEAT = """
import time, celery, redis
app, redis_client = celery.Celery(broker="redis://127.0.0.1:6379"), redis.Redis.from_url("redis://127.0.0.1:6379")

@app.task(name="import")
def import_files():
    import_all(range(10), lambda file: time.sleep(1) or redis_client.rpush("imported", file))
"""


def worker(server, code, folder):
    (folder / "jobs.py").write_text(code.replace("redis://127.0.0.1:6379", server.url))
    options = ["--pool=prefork", "--concurrency=2", "--without-mingle"]
    return running(sys.executable, "-m", "celery", "-A", "jobs", "worker", *options, cwd=folder)


@pytest.mark.parametrize("maker", ["redis_client", "locks"])
def test_a_task_with_a_heartbeat_outlasts_its_timeout_beside_a_rival(server, maker, tmp_path):
    code = EXAMPLE.replace('locks.lock("import", timeout=120', f'{maker}.lock("import", timeout=4') + HEARTBEAT
    assert f'{maker}.lock("import", timeout=4' in code
    with worker(server, code, tmp_path), celery.Celery(broker=server.url) as app:
        app.send_task("import")
        until(lambda: server.redis.exists("imported"))
        with server.redis.lock("import", blocking_timeout=PATIENCE):
            assert server.redis.llen("imported") == 10


def test_a_celery_worker_releases_the_lock_that_its_scheduler_took(server, tmp_path):
    (example,) = readme.examples("A lock that another process releases")
    code = 'import celery, everlock\nlocks = everlock.Client("redis://127.0.0.1:6379?init=30s", node_timeout=10)\n'
    code += example[: example.index("schedule_export(run_export)")]
    code += 'app = celery.Celery(broker="redis://127.0.0.1:6379")\nrun_export = app.task(name="export")(run_export)\n'
    rival = everlock.Client(server.url + "?init=30s", node_timeout=10).lock("export", wait=PATIENCE)
    # The worker is ready before the lease begins.
    code += '@app.task(name="ready")\ndef ready():\n    open("ready", "w").close()'
    with worker(server, code, tmp_path) as process, celery.Celery(broker=server.url) as app:
        app.send_task("ready")
        until((tmp_path / "ready").exists)
        scheduling = "import jobs; jobs.schedule_export(lambda it: jobs.run_export.apply_async([it], countdown=3))"
        subprocess.run([sys.executable, "-c", scheduling], cwd=tmp_path, check=True, timeout=PATIENCE)
        sent = time.monotonic()
        assert rival.locked()
        with rival:
            assert time.monotonic() - sent < 25, "the lock has only expired"
        assert process.poll() is None


def test_only_the_module_for_redis_py_needs_redis():
    code = "import sys; sys.modules['redis'] = None; import everlock; print('imported'); import everlock.redis_py"
    ended = subprocess.run([sys.executable, "-c", code], text=True, capture_output=True, timeout=PATIENCE)
    assert ended.stdout == "imported\n" and "pip install redis" in ended.stderr


def takes_key(server, locks, key):
    async def main():
        async with locks.lock("job"):
            return server.redis.exists(key)

    if isinstance(locks, AsyncLocks):
        return asyncio.run(main())
    with locks.lock("job"):
        return server.redis.exists(key)


@pytest.mark.parametrize("kind", [Locks, AsyncLocks])
def test_the_default_global_prefix_is_refused_with_both_ways_out(server, kind):
    url = server.url + "?init=30s"
    ways = r'To keep .* global_prefix="(Evermind)"\. .* stop all .* leases have ended, .* global_prefix="()"$'
    with pytest.raises(ValueError, match=ways) as refusal:
        kind(everlock.Client(url))
    advised = re.search(ways, str(refusal.value)).groups()
    for global_prefix, key in zip(advised, ["Evermind:anonymous:job", "job"], strict=True):
        assert takes_key(server, kind(everlock.Client(url, node_timeout=10, global_prefix=global_prefix)), key)
    with pytest.raises(ValueError, match=r'global_prefix="" and give the Client prefix="" and remove prefix from'):
        kind(everlock.Client(url + "&prefix=app:", prefix="staging"))
    with pytest.raises(ValueError, match='must be ""'):
        everlock.Client(url, global_prefix=":none")


@pytest.mark.parametrize(
    ("query", "prefix", "remedy", "key"),
    [("", "staging", 'prefix=""', "staging:job"), ("&prefix=app:", "", "remove prefix from the URL", "app:job")],
)
def test_another_prefix_beside_an_empty_global_one_must_be_allowed(query, prefix, remedy, key):
    with Server() as server, without_leftovers():
        url = f"{server.url}?init=30s{query}"
        subprocess.run(
            [EVERLOCK, "cluster", "init", "--new", "--wait=1m", f"--node={url}"], check=True, capture_output=True
        )
        client = everlock.Client(url, node_timeout=10, global_prefix="", prefix=prefix)
        for refused in (client, pickle.loads(pickle.dumps(client))):
            with pytest.raises(ValueError, match=rf"To keep .* Locks allow_prefix=True\. .* stop all .* {remedy}$"):
                Locks(refused)
        assert takes_key(server, Locks(client, allow_prefix=True), key)


def test_the_clients_of_tests_may_have_prefixes():
    with Server() as server, without_leftovers():
        client = everlock.Client(server.url + "?init=test&prefix=test:", node_timeout=10, global_prefix="")
        assert takes_key(server, Locks(client), "test:job")
        assert Locks(everlock.Client("memory://", prefix="staging")).lock("job").acquire()


def test_a_redis_client_in_place_of_everlocks_gets_advice():
    with pytest.raises(TypeError, match=r"not Redis.*everlock\.Client\(url"):
        Locks(redis.Redis())
