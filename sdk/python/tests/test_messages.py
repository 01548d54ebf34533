"""The messages that differ from the command's. `messages.txt` has those of all clients."""

import asyncio
import os
import re
import socket
import subprocess
from pathlib import Path

import pytest
import redis

import everlock
from everlock.redis_py import AsyncLocks, Locks
from servers import EVERLOCK, PATIENCE, Server, until

SNAPSHOTS = (Path(__file__).parents[3] / "proxy/tests/it/messages/messages.txt").read_text(encoding="utf-8")


def check(title, text):
    shown = re.sub(r"paused for \d+ s", "paused for N s", re.sub(r"127(\.\d+){3}:\d+", "HOST", text))
    section = f"## {title}, in Python\n{shown}\n"
    if section not in SNAPSHOTS:
        pytest.fail(f"messages.txt lacks:\n{section}")


def says(title, urls, kind, **options):
    with pytest.raises(kind) as caught, everlock.Client(urls, node_timeout=2).lock("job", wait=0, **options):
        pass
    check(title, str(caught.value))
    return str(caught.value).split("`")[1::2]


def test_the_advice_for_an_empty_server_needs_no_other_program():
    with Server() as server:
        url = server.url + says("Empty: one server", server.url, everlock.ConfigurationError)[0]
        with everlock.Client(url).lock("job"):
            assert everlock.Client(url).status("job").holders


def test_several_empty_servers_need_the_program():
    with Server() as one, Server() as two, Server() as three:
        says("Empty: three servers", [one.url, two.url, three.url], everlock.ConfigurationError)


def test_patience_is_not_advised_for_a_wrong_setting():
    with Server() as server:
        says("TLS: rediss:// for a server without TLS", server.url.replace("redis:", "rediss:"), everlock.Unavailable)


def test_only_an_acquire_is_advised_a_patience_for_a_cluster_that_is_down():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        client = everlock.Client(f"redis+cluster://127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(everlock.Unavailable, match="give the Client a patience"):
            client.lock("job").acquire(blocking=False)
        with pytest.raises(everlock.Unavailable) as refused:
            client.status("job")
        assert "patience" not in str(refused.value)


def test_patience_is_advised_in_the_pause():
    with Server() as server:
        says("Pause: the first lock", server.url + "?init=30s", everlock.Unavailable)


WAITS = [
    ("wait", lambda locks, time: locks.lock("job", wait=time).hold()),
    ("wait", lambda locks, time: locks.lock("job", wait=time).acquire()),
    ("wait", lambda locks, time: asyncio.run(locks.lock("job", wait=time).hold_async())),
    ("wait", lambda locks, time: locks.manual.acquire("job", lease=1, wait=time)),
    ("wait", lambda locks, time: asyncio.run(locks.manual.acquire_async("job", lease=1, wait=time))),
    ("timeout", lambda locks, time: locks.lock("job", wait=time).acquire(timeout=time)),
    ("timeout", lambda locks, time: asyncio.run(locks.lock("job").acquire_async(timeout=time))),
    ("blocking_timeout", lambda locks, time: Locks(locks).lock("job", blocking_timeout=time).acquire()),
    ("blocking_timeout", lambda locks, time: asyncio.run(AsyncLocks(locks).lock("job").acquire(blocking_timeout=time))),
]


@pytest.mark.parametrize(("setting", "take"), WAITS)
def test_the_advice_names_the_setting_that_has_ended_the_call(setting, take):
    def client(**options):
        return everlock.Client(server.url + "?init=30s", global_prefix="", node_timeout=2, **options)

    def refusal(locks, time):
        with pytest.raises((everlock.Unavailable, redis.ConnectionError)) as caught:
            take(locks, time)
        return str(caught.value)

    with Server() as server:
        for locks in client(), client(patience=PATIENCE):
            advice = refusal(locks, 0.2).partition("after the pause. ")[2]
            assert advice == f"The call has used up its {setting}. To retry for longer, raise it"
        assert refusal(client(patience=0.1), PATIENCE).endswith("give the Client a patience")


def test_a_raised_wait_outlasts_the_pause():
    with Server() as server:
        locks = everlock.Client(server.url + "?init=6s", node_timeout=2)
        with pytest.raises(everlock.Unavailable, match="used up its wait"):
            locks.lock("job", wait=0.2).hold()
        locks.lock("job", wait=PATIENCE).hold().release()


def test_the_status_and_the_log_show_the_pause(caplog):
    with Server() as server:
        locks = everlock.Client(server.url + "?init=30s", node_timeout=2)
        until(lambda: locks.status("job").paused_for > 0 and "new locks are paused" in caplog.text)
        check("Pause: the log", next(line for line in caplog.messages if "new locks are paused" in line))


def test_a_holder_names_its_process_unless_that_is_turned_off():
    with Server() as server:
        for options, note in [({}, f"{socket.gethostname()} pid {os.getpid()}"), ({"process_note": False}, None)]:
            locks = everlock.Client(server.url + "?init=test", **options)
            with locks.lock("job"):
                status = locks.status("job")
                assert (status.holders[0].note, status.paused_for) == (note, None)


def test_a_lock_that_is_lost_in_a_failover_names_it(caplog):
    with Server("--repl-diskless-sync-delay", "0") as server, Server("--replicaof", *server.address) as replica:
        until(lambda: replica.redis.info("replication")["master_link_status"] == "up")
        url = f"{server.url}?init=10s"
        subprocess.run([EVERLOCK, "cluster", "init", "--new", "--node", url], check=True)
        lock = everlock.Client(url, node_timeout=2).lock("job", lease=6)
        with pytest.raises(everlock.LockLost, match="Redis has failed over"), lock as held:
            replica.redis.replicaof("no", "one")
            # An empty server takes over the address, and nobody can tell whether the replica grants locks.
            server.close()
            server.start()
            until(lambda: not held.remaining())
        until(lambda: re.search(r"is lost after .*: Redis has failed over", caplog.text))
