"""The listener that an event loop keeps between its calls."""

import textwrap

import pytest

from servers import PATIENCE, output

PRELUDE = """
import asyncio, contextvars, gc, signal, threading, weakref
from {module} import new_event_loop, run
signal.alarm({patience})
lock = locks.lock({name!r})
async def turn(lock=lock):
    async with lock as held:
        await asyncio.sleep(0)
        return held.token
def descriptors():
    return len(os.listdir("/dev/fd"))
"""

each_loop = pytest.mark.parametrize("module", ["asyncio", "uvloop"])


@pytest.fixture
def printed(nodes, name, module):
    prelude = PRELUDE.format(module=module, name=name, patience=3 * PATIENCE)
    return lambda code: output(nodes, prelude + textwrap.dedent(code))


@each_loop
def test_only_asyncio_keeps_watching_its_socket_and_no_loop_keeps_a_context(printed, module):
    code = """
        class Loop(type(new_event_loop())):
            def add_reader(self, *arguments):
                print("watch")
                super().add_reader(*arguments)
        async def request():
            contextvars.ContextVar("user").set(user := set())
            await turn()
            return weakref.ref(user)
        loop = Loop()
        users = [loop.run_until_complete(request()) for _ in range(3)]
        gc.collect()
        print(users[0]())
    """
    assert printed(code) == ["watch"] * (1 if module == "asyncio" else 6) + ["None"]


@each_loop
def test_closed_loops_keep_no_descriptor_even_if_their_errors_stay(printed):
    code = """
        gc.disable()
        busy, errors = everlock.Client.memory().lock("busy", wait=0), []
        busy.acquire()
        def fail():
            try:
                run(turn(busy))
            except everlock.Contended as error:
                errors.append(error)
            return descriptors()
        print(len({fail() for _ in range(1000)}), len(errors))
    """
    assert printed(code) == ["1", "1000"]


@pytest.mark.parametrize("module", ["asyncio"])
def test_a_loop_that_is_never_closed_is_collected(printed):
    code = """
        free = everlock.Client.memory().lock("free")
        def abandon():
            new_event_loop().run_until_complete(turn(free))
            gc.collect()
            return descriptors()
        print(len({abandon() for _ in range(10)}))
    """
    assert printed(code) == ["1"]


@each_loop
def test_fifty_threads_pass_a_lock_among_short_loops(printed):
    code = """
        from concurrent.futures import ThreadPoolExecutor
        print(len(set(ThreadPoolExecutor(50).map(lambda _: run(turn()), range(150)))))
    """
    assert printed(code) == ["150"]


@each_loop
def test_a_loop_works_after_a_child_has_closed_it(printed):
    code = """
        loop = new_event_loop()
        first = loop.run_until_complete(turn())
        if os.fork() == 0:
            loop.close()
            os._exit(run(turn()) <= first)
        print(os.wait()[1], loop.run_until_complete(turn()) > first)
    """
    assert printed(code) == ["0", "True"]


@each_loop
@pytest.mark.parametrize("in_child", ["gc.collect()", "reference().close()"])
def test_an_idle_loop_works_after_another_thread_has_forked(printed, in_child):
    code = f"""
        from concurrent.futures import ThreadPoolExecutor
        gc.disable()
        worker, local = ThreadPoolExecutor(1), threading.local()
        def begin():
            local.loop = new_event_loop()
            return weakref.ref(local.loop), local.loop.run_until_complete(turn())
        reference, first = worker.submit(begin).result()
        if os.fork() == 0:
            {in_child}
            os._exit(0)
        print(os.wait()[1], worker.submit(lambda: local.loop.run_until_complete(turn())).result() > first)
    """
    assert printed(code) == ["0", "True"]


@each_loop
def test_a_task_waits_through_a_fork(printed):
    code = """
        async def main():
            async with lock as held:
                waiter = asyncio.create_task(turn())
                await asyncio.sleep(0)
                if os.fork() == 0:
                    os._exit(0)
                os.wait()
            print(await waiter > held.token)
        run(main())
    """
    assert printed(code) == ["True"]


@each_loop
def test_a_process_exits_with_an_idle_and_a_busy_loop(printed):
    code = """
        sys.unraisablehook = print
        async def churn():
            while await turn():
                started.set()
        idle, started = new_event_loop(), threading.Event()
        idle.run_until_complete(turn())
        threading.Thread(target=run, args=[churn()], daemon=True).start()
        print(started.wait())
    """
    assert printed(code) == ["True"]
