"""The GIL, signals, forks and the end of a process."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from servers import PATIENCE, Server, output, program, until

GEVENT = "from gevent import monkey; monkey.patch_all()"


@pytest.mark.parametrize(("prelude", "library"), [("", "PyDLL"), (GEVENT, "CDLL")], ids=["GIL", "gevent"])
def test_a_lock_outlives_a_call_that_blocks_python(nodes, rival, name, prelude, library):
    code = f"""
        {prelude}
        import ctypes
        with locks.lock({name!r}, lease=2) as held:
            print("held")
            ctypes.{library}(None).sleep(10)
            print(held.valid)
            input()
    """
    with program(nodes, code) as holder:
        assert holder.stdout.readline() == "held\n"
        assert not rival.lock(name).acquire(timeout=10)
        assert (holder.communicate("\n", PATIENCE)[0], holder.returncode) == ("True\n", 0)


def test_greenlets_run_while_others_wait(nodes, name):
    code = f"""
        {GEVENT}
        import gevent
        lock, tokens = locks.lock({name!r}, wait={PATIENCE}), []
        def turn():
            with lock as held:
                gevent.sleep(0.001)
                tokens.append(held.token)
        gevent.joinall([gevent.spawn(turn) for _ in range(50)], raise_error=True)
        print(len(tokens), tokens == sorted(tokens))
    """
    assert output(nodes, code) == ["50", "True"]


@pytest.mark.parametrize(
    "wait",
    ["lock.acquire()", "import asyncio; asyncio.run(lock.hold_async())", f"{GEVENT}; lock.acquire()"],
    ids=["thread", "asyncio", "gevent"],
)
def test_ctrl_c_ends_a_wait(nodes, rival, name, wait):
    code = f"""
        import signal
        # A shell ignores this signal for its jobs in the background.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        lock = locks.lock({name!r}, fifo=True)
        try:
            {wait}
        except KeyboardInterrupt:
            print("interrupted")
    """
    with rival.lock(name), program(nodes, code) as waiter:
        until(lambda: rival.status(name).queue_length)
        waiter.send_signal(signal.SIGINT)
        assert waiter.communicate(timeout=PATIENCE)[0] == "interrupted\n"
        assert rival.status(name).queue_length == 0


def test_children_take_locks_and_leave_that_of_their_parent(nodes, name):
    code = f"""
        import faulthandler, signal, threading
        def churn(number):
            while True:
                with locks.lock(f"{name}-churn{{number}}"):
                    pass
        for number in range(3):
            threading.Thread(target=churn, args=[number], daemon=True).start()
        with locks.lock({name!r}) as held:
            for child in range(30):
                if os.fork() == 0:
                    faulthandler.register(signal.SIGALRM, chain=True)
                    signal.alarm({PATIENCE})
                    assert not held.valid and not locks.lock({name!r}).acquire(blocking=False)
                    with locks.lock("{name}-child", lease=300):
                        sys.exit()
                end = os.waitstatus_to_exitcode(os.wait()[1])
                assert end == 0, f"child {{child}} has ended with {{signal.Signals(-end).name if end < 0 else end}}"
            print(held.valid, locks.lock({name!r}).locked())
    """
    assert output(nodes, code) == ["True", "True"]


FIRST_USE = """
import collections, ctypes, faulthandler, operator, os, signal, sys, threading, everlock
from functools import partial
from everlock import _native

fields = collections.defaultdict(type(None), fifo=False)

def entered():
    lock = everlock.Client.memory().lock("a")
    lock.__enter__()
    return lock

def report(method):
    call = getattr(entered()._connection.client(), method)("a")
    assert call.wait({patience})
    return call.result

# No bytecode runs between the two steps. So the thread passes on the GIL when the native call first gives it up.
keep_gil = ctypes.PyDLL(None).usleep
steps = map(operator.methodcaller("__call__"), [partial(keep_gil, 300_000), {call}])
sys.setswitchinterval(0.2)
threading.Thread(target=list, args=[steps]).start()
# This thread then has it until the fork, while the other goes as far as it can without.
keep_gil(50_000)
if os.fork() == 0:
    faulthandler.register(signal.SIGALRM, chain=True)
    signal.alarm({patience})
    {call}()
    os._exit(0)
print(os.waitstatus_to_exitcode(os.wait()[1]))
"""


@pytest.mark.parametrize(
    "call",
    [
        "partial(_native.Settings, fields)",
        "partial(_native.Request, ['a'], True, fields)",
        "partial(entered().__exit__, None)",
        "partial(everlock.Client.memory().lock('a').hold().__exit__, None)",
        "report('status')",
        "report('list')",
    ],
    ids=["client", "lock", "end of a lock", "end of a hold", "status", "list"],
)
def test_a_child_works_if_another_thread_was_in_its_first_native_call(call):
    command = [sys.executable, "-c", FIRST_USE.format(call=call, patience=PATIENCE)]
    assert subprocess.check_output(command, text=True, timeout=5 * PATIENCE) == "0\n"


def test_the_exit_leaves_the_lock_of_a_thread_that_works(nodes, rival, name):
    code = f"""
        import threading
        held = locks.lock({name!r}, lease=300).hold()
        threading.Thread(target=time.sleep, args=[300], daemon=True).start()
    """
    output(nodes, code)
    assert rival.lock(name).locked()


def test_short_processes_exit_cleanly(nodes, rival, name):
    def run(number):
        code = f"""
            import threading
            if {number % 2}:
                threading.Thread(target=locks.lock({name!r}).acquire, daemon=True).start()
            with locks.lock("{name}-{number}", lease=300):
                print("ran")
        """
        return output(nodes, code)

    count = int(os.environ.get("EVERLOCK_PROCESSES", "50"))
    with rival.lock(name), ThreadPoolExecutor(2) as pool:
        assert list(pool.map(run, range(count))) == [["ran"]] * count
    assert not any(node.redis.keys(f"Evermind:anonymous:{name}-*") for node in nodes)


def test_eventlet_tasks_run_while_others_wait(nodes, name):
    code = f"""
        import eventlet; eventlet.monkey_patch()
        def turn(_):
            with locks.lock({name!r}, wait={PATIENCE}) as held:
                eventlet.sleep(0.001)
                return held.token
        print(len(set(eventlet.GreenPool().imap(turn, range(50)))))
    """
    assert output(nodes, code) == ["50"]


@pytest.mark.parametrize(
    "section",
    [
        "with lock: 7**size",
        "with lock.hold(): 7**size",
        "locks.once(str(number), lease=300)(pow)(7, size)",
        "with redis_locks.lock(number): 7**size",
    ],
)
def test_a_thousand_signals_leave_no_lock(section):
    code = f"""
        import random, signal
        from everlock.redis_py import Locks
        redis_locks = Locks(locks, allow_prefix=True)
        def interrupt(*_):
            raise TimeoutError
        signal.signal(signal.SIGALRM, interrupt)
        random.seed(1)
        locks.list()
        # Their tracebacks keep each object that the garbage collector could release.
        errors = []
        for number in range(1000):
            lock, size = locks.lock(str(number), lease=300), random.choice([1, 20_000])
            try:
                signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-6, 4e-3))
                while True:
                    {section}
            except TimeoutError as error:
                errors.append(error)
        print(len(errors))
        input()
    """
    with Server() as server:
        server.url += "?init=test"
        with program([server], code) as worker:
            assert worker.stdout.readline() == "1000\n"
            until(lambda: not server.redis.keys("Evermind:*"))
