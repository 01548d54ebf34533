"""Real Celery and gunicorn, whose workers inherit a client that holds a lock. Also the examples of the README."""

import asyncio
import http.client
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import celery

import everlock
import readme
from servers import EVERLOCK, PATIENCE, Server, free_address, listens, running, source, until

APPLICATION = """
import redis
store = redis.Redis.from_url({url!r}, socket_timeout=60)
parent = locks.lock({name!r}).hold()

def count():
    assert not parent.valid
    with locks.lock("{name}-count"):
        number = int(store.get("count") or 0)
        time.sleep(0.01)
        store.set("count", number + 1)
    store.rpush("workers", os.getpid())

def wsgi(environ, start):
    count()
    start("200 OK", [])
    return []
"""


def check(store, rival, name):
    until(lambda: store.redis.llen("workers") == 20)
    assert store.redis.get("count") == b"20"
    assert len(set(store.redis.lrange("workers", 0, -1))) > 2, "workers have ended, and were replaced"
    assert rival.lock(name).locked()


def test_celery_prefork(nodes, rival, name, tmp_path):
    with Server() as store:
        code = APPLICATION + "import celery\napp = celery.Celery(broker={url!r})\napp.task(name='count')(count)"
        (tmp_path / "jobs.py").write_text(source(nodes, code.format(url=store.url, name=name)))
        options = ["--pool=prefork", "--concurrency=2", "--max-tasks-per-child=8", "--without-mingle"]
        worker = running(sys.executable, "-m", "celery", "-A", "jobs", "worker", *options, cwd=tmp_path)
        with worker, celery.Celery(broker=store.url) as app:
            for _ in range(20):
                app.send_task("count")
            check(store, rival, name)


def test_a_soft_time_limit_of_celery_leaves_no_lock(nodes, rival, name, tmp_path):
    with Server() as store:
        code = f"""
            import celery, ctypes, redis
            app = celery.Celery(broker={store.url!r})

            @app.task(name="slow", soft_time_limit=3)
            def slow():
                # The last operator lasts until the signal, and runs no handler.
                work = map(ctypes.CDLL(None).sleep, [{PATIENCE}])
                try:
                    with locks.lock({name!r}, lease=300):
                        -1 in work
                except celery.exceptions.SoftTimeLimitExceeded:
                    redis.Redis.from_url({store.url!r}).set("interrupted", 1)
        """
        (tmp_path / "jobs.py").write_text(source(nodes, code))
        options = ["--pool=prefork", "--concurrency=1", "--without-mingle"]
        worker = running(sys.executable, "-m", "celery", "-A", "jobs", "worker", *options, cwd=tmp_path)
        with worker, celery.Celery(broker=store.url) as app:
            app.send_task("slow")
            until(lambda: store.redis.exists("interrupted"))
            rival.lock(name, wait=PATIENCE).hold().release()


def test_gunicorn_with_preload(nodes, rival, name, tmp_path):
    def get(_):
        connection = http.client.HTTPConnection(*address, timeout=PATIENCE)
        connection.request("GET", "/")
        return connection.getresponse().status

    with Server() as store, ThreadPoolExecutor(4) as pool:
        (tmp_path / "web.py").write_text(source(nodes, APPLICATION.format(url=store.url, name=name)))
        address = free_address()
        options = ["--preload", "--workers=2", "--max-requests=8", "--bind={}:{}".format(*address)]
        with running(sys.executable, "-m", "gunicorn", *options, "web:wsgi", cwd=tmp_path):
            until(lambda: listens(address))
            assert list(pool.map(get, range(20))) == [200] * 20
            check(store, rival, name)


FIFTY_REQUESTS = """
async def request():
    scope = dict(type="http", method="POST", path="/accounts/7", query_string=b"", headers=[])
    await api(scope, asyncio.Queue().get, (sent := asyncio.Queue()).put)
    return sent.get_nowait()["status"]

async def fifty():
    assert await asyncio.gather(*(request() for _ in range(50))) == [200] * 50

asyncio.run(fifty())
"""


def test_the_examples_of_the_readme():
    tested_apart = ["Django and transactions", "Testing your code"]
    examples = [example for title in readme.SECTIONS if title not in tested_apart for example in readme.examples(title)]
    with Server() as server:
        node = f"--node={server.url}?init=30s"
        subprocess.run([EVERLOCK, "cluster", "init", "--new", "--wait=1m", node], check=True, stdout=subprocess.DEVNULL)
        code = "\n".join([*examples, "report(); report()", FIFTY_REQUESTS])
        code = code.replace("redis://127.0.0.1:6379", server.url)
        printed = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=PATIENCE)
    assert (printed.count("token "), printed.count("reporting")) == (2, 1)


def test_the_recipe_for_fastapi_asks_to_retry_in_the_pause():
    (recipe,) = [example for example in readme.examples("asyncio, FastAPI and greenlets") if "FastAPI()" in example]

    async def request(api):
        scope = dict(type="http", method="POST", path="/accounts/7", query_string=b"", headers=[])
        await api(scope, asyncio.Queue().get, (sent := asyncio.Queue()).put)
        return sent.get_nowait()

    # A new server begins with the pause.
    with Server() as server, closing(everlock.Client(f"{server.url}?init=5m", node_timeout=10)) as locks:
        until(lambda: locks.status("account:7").paused_for)
        exec(recipe.replace("wait=30", "wait=1"), names := {"everlock": everlock, "locks": locks})
        response = asyncio.run(request(names["api"]))
    assert (response["status"], dict(response["headers"])[b"retry-after"]) == (503, b"30")


def test_the_unit_tests_of_the_readme_pass_without_a_server(tmp_path):
    for example in readme.examples("Testing your code"):
        (tmp_path / example.splitlines()[0].removeprefix("# ")).write_text(example)
    command, variables = [sys.executable, "-m", "pytest"], {**os.environ, "LOCKS_URL": "memory://"}
    assert "3 passed" in subprocess.check_output(command, cwd=tmp_path, env=variables, text=True, timeout=PATIENCE)
