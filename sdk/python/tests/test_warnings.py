"""The library's warnings reach `logging` when they happen, once, and as sentences."""

import re
import subprocess

import pytest

import everlock
from leftovers import without_leftovers
from servers import EVERLOCK, PATIENCE, Server, output, until

# `lose` makes the library warn, and returns a later time. Its native calls log nothing themselves.
PROGRAM = f"""
import logging, threading
records = []
class Handler(logging.Handler):
    def emit(self, record):
        records.append(record)
logging.getLogger("everlock").addHandler(Handler())
locks = everlock.Client("memory://")
def lose():
    hold = locks.lock("a", time_limit=1).hold()._hold
    assert hold.lost({PATIENCE}).wait({PATIENCE}) and hold.lost(0).wait({PATIENCE})
    return time.time()
def idle_until(condition):
    end = time.monotonic() + {PATIENCE}
    while not condition():
        assert time.monotonic() < end, "the condition never held"
        time.sleep(0.02)
"""
CHECK = """
began, ended = time.time(), lose()
idle_until(lambda: records)
(record,) = records
assert began < record.created <= ended and abs(record.msecs - record.created % 1 * 1000) < 1, record.created - ended
print(record.getMessage(), flush=True)
"""
LOSS = r'the lock "a" is lost after [\d.]+ m?s: it was held for its maximum time'
FORK = """
locks.status("a")
if child := os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""


@pytest.mark.parametrize(
    "code",
    [
        PROGRAM + CHECK + "idle_until(lambda: threading.active_count() == 1)",
        PROGRAM + FORK + CHECK,
        "import gevent.monkey; gevent.monkey.patch_all()" + PROGRAM + CHECK + f"assert gevent.wait(timeout={PATIENCE})",
        "import eventlet; eventlet.monkey_patch()" + PROGRAM + CHECK,
    ],
    ids=["threads", "fork", "gevent", "eventlet"],
)
def test_an_idle_program_logs_a_warning_with_its_time(nodes: list[Server], code: str) -> None:
    assert re.fullmatch(LOSS, " ".join(output(nodes, code)))


@pytest.mark.parametrize("then", ["os.fork() or os._exit(0); print('forked', flush=True)", ""], ids=["fork", "exit"])
def test_a_fork_and_the_exit_wait_for_a_handler(nodes: list[Server], then: str) -> None:
    code = f"""
from everlock import _warnings
_warnings._HANDLER_WITHIN = {PATIENCE}
def emit(self, record):
    records.append(record)
    time.sleep(0.3)
    print("written", flush=True)
Handler.emit = emit
lose()
idle_until(lambda: records)
{then}
"""
    assert output(nodes, PROGRAM + code) == ["written", "forked"][: 1 + bool(then)]


def test_each_pause_is_logged_once_and_an_outage_without_a_call(caplog: pytest.LogCaptureFixture) -> None:
    def logged(words: str) -> list[str]:
        return [line for line in caplog.messages if words in line and "{}:{}".format(*server.address) in line]

    with without_leftovers(), Server() as server:
        locks = everlock.Client(server.url + "?init=300s", node_timeout=10)
        for _ in range(3):
            # Each new connection finds the pause.
            until(lambda: is_paused(locks))
            server.redis.client_kill_filter(_type="normal")
        until(lambda: is_paused(locks))
        assert len(logged("new locks are paused")) == 1

        subprocess.run([EVERLOCK, "cluster", "resume", f"--node={server.url}"], check=True, capture_output=True)
        until(lambda: locks.status("a").paused_for is None)
        caplog.clear()
        server.close()
        for line in until(lambda: logged("is down")):
            assert re.fullmatch(r"Redis at [\d.:]+ is down(: it | \()[^=]+", line)
        server.start()
        until(lambda: logged("new locks are paused"))


def is_paused(locks: everlock.Client) -> bool:
    try:
        return bool(locks.status("a").paused_for)
    except everlock.Unavailable:
        return False
