"""The end of a program with daemon threads. Some crashes only show in the wheel: see scripts/check-wheel."""

import os
import subprocess
import sys

import pytest

from servers import PATIENCE, ROOT, Server, output


@pytest.mark.timeout(3600)
def test_daemon_threads_do_not_crash_the_exit():
    count = os.environ.get("EVERLOCK_EXITS", "12")
    with Server() as server:
        command = [sys.executable, ROOT / "testing/platforms/probe/exits.py", f"{server.url}?init=test", count]
        assert f"{count} of {count} exits are clean" in subprocess.check_output(command, text=True)


@pytest.mark.parametrize("section", ["lock", "lock.hold()"])
@pytest.mark.parametrize("delay", [0.5, 3600], ids=["slow", "stuck"])
def test_the_exit_outlives_a_thread_at_the_end_of_its_with(nodes, name, section, delay):
    code = f"""
        import threading
        class SlowEnd:
            def __del__(self, sleep=time.sleep):
                sleep(1)
        def linger(frame, event, _):
            if event == "call":
                sys.setprofile(None)
                is_inside.set()
                time.sleep({delay})
        def work():
            with {section}:
                sys.setprofile(linger)
        sys.slow_end, lock, is_inside = SlowEnd(), locks.lock({name!r}), threading.Event()
        threading.Thread(target=work, daemon=True).start()
        print(is_inside.wait({PATIENCE}))
    """
    assert output(nodes, code) == ["True"]


def test_the_last_exit_handler_can_wait_for_a_thread_that_locks(nodes, name):
    code = f"""if True:
        import atexit, threading
        # Handlers run in reverse order, so this one follows that of everlock.
        atexit.register(lambda: (is_ending.set(), worker.join()))
        import everlock
        def work():
            is_ending.wait()
            with everlock.Client({[node.url for node in nodes]}, node_timeout=10).lock({name!r}):
                print("held")
        is_ending, worker = threading.Event(), threading.Thread(target=work, daemon=True)
        worker.start()
    """
    assert subprocess.check_output([sys.executable, "-c", code], text=True, timeout=PATIENCE) == "held\n"


def test_a_cancelled_acquire_that_ends_during_the_exit_leaves_no_lock(nodes, name):
    code = f"""if True:
        import asyncio, atexit, time
        # Handlers run in reverse order, so this one follows that of everlock.
        atexit.register(lambda: asyncio.run(main()))
        import everlock
        locks = everlock.Client({[node.url for node in nodes]}, node_timeout=10)
        locks.status({name!r})
        async def work():
            async with locks.lock({name!r}, lease=300):
                print("entered")
        async def main():
            task = asyncio.create_task(work())
            await asyncio.sleep(0)
            # The lock is granted, but the task does not run to collect it.
            while not locks.status({name!r}).holders:
                time.sleep(0.01)
            time.sleep(0.1)
            task.cancel()
            async with locks.lock({name!r}, wait=10):
                print("free")
    """
    assert subprocess.check_output([sys.executable, "-c", code], text=True, timeout=PATIENCE) == "free\n"


@pytest.mark.parametrize("imports", ["normal", "all"])
def test_a_finalizer_releases_a_lock_at_the_exit(nodes, rival, name, imports, monkeypatch):
    monkeypatch.setenv("PYTHON_LAZY_IMPORTS", imports)
    code = f"""
        class Owner:
            def __del__(self):
                self.held.release()
                print("released")
        owner = Owner()
        owner.held = locks.lock({name!r}, lease=300).hold()
    """
    assert output(nodes, code) == ["released"]
    rival.lock(name, wait=PATIENCE).hold().release()


@pytest.mark.parametrize("module", ["everlock", "everlock.redis_py"])
def test_the_package_leaves_only_the_import_of_asyncio_for_later(module):
    code = f"""if True:
        import importlib, sys, types
        importlib.import_module({module!r})
        own = [vars(module) for name, module in sys.modules.copy().items() if name.startswith("everlock")]
        print(*{{name for names in own for name, value in names.items() if type(value) is types.LazyImportType}})
    """
    command = [sys.executable, "-X", "lazy_imports=all", "-c", code]
    assert subprocess.check_output(command, text=True, timeout=PATIENCE) == "asyncio\n"


def test_new_clients_of_a_daemon_thread_do_not_stop_the_finalizers_of_the_application():
    code = """if True:
        import sys, threading, weakref
        import everlock
        weakref.finalize(sys, print, "finalized")
        for _ in range(200_000):
            weakref.finalize(sys, int).atexit = False
        def make_clients(clients):
            while True:
                clients.append(everlock.Client("memory://"))
        sys.setswitchinterval(1e-5)
        threading.Thread(target=make_clients, args=[[]], daemon=True).start()
    """
    assert subprocess.check_output([sys.executable, "-c", code], text=True, timeout=5 * PATIENCE) == "finalized\n"
