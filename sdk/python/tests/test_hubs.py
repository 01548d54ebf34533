"""Signal handlers under gevent and eventlet. While all greenlets wait, they run in the hub, which can't switch."""

import pytest

from servers import PATIENCE, output

# The signal comes from a timer of the hub, so its handler runs there, also on a busy machine.
GEVENT = "import gevent.monkey; gevent.monkey.patch_all(); in_hub = gevent.get_hub().loop.timer(0).start"
EVENTLET = (
    "import eventlet.hubs; eventlet.monkey_patch(); "
    "in_hub = lambda *call: eventlet.hubs.get_hub().schedule_call_global(0, *call)"
)

pytestmark = pytest.mark.parametrize("prelude", [GEVENT, EVENTLET], ids=["gevent", "eventlet"])


def handle(nodes, prelude, name, before, handler, after):
    code = f"""
        {prelude}
        import signal, threading
        def handle(*_):
            try:
                {handler}
            except Exception as error:
                print(type(error).__name__)
            handled.append(True)
        signal.signal(signal.SIGTERM, handle)
        handled, lock = [], locks.lock({name!r}, lease=300, wait={PATIENCE})
        {before}
        in_hub(signal.raise_signal, signal.SIGTERM)
        while not handled:
            time.sleep(0.01)
        {after}
    """
    return output(nodes, code)


@pytest.mark.parametrize("before", ["held = lock.hold()", "(held := lock).acquire()"], ids=["hold", "acquire"])
def test_a_handler_releases_a_lock_before_the_process_ends(nodes, rival, prelude, name, before):
    handler = "held.release(); locks.close(); print('released', flush=True); os._exit(0)"
    assert handle(nodes, prelude, name, before, handler, "") == ["released"]
    rival.lock(name, wait=PATIENCE).hold().release()


def test_fifty_greenlets_get_the_lock_that_a_handler_releases(nodes, prelude, name):
    before = (
        "held = lock.hold(); turn = lambda: (lock.hold().release(), print('turn')); "
        "waiters = [threading.Thread(target=turn) for _ in range(50)]; [waiter.start() for waiter in waiters]"
    )
    after = "[waiter.join() for waiter in waiters]"
    assert handle(nodes, prelude, name, before, "held.release()", after) == ["turn"] * 50


def test_a_handler_may_try_a_lock_but_not_wait_for_it(nodes, prelude, name):
    handler = "print(lock.acquire(blocking=False), lock.locked()); lock.acquire()"
    refusal = "BlockingSwitchOutError" if prelude == GEVENT else "AssertionError"
    printed = handle(nodes, prelude, name, "", handler, "lock.release(); print(lock.acquire())")
    assert printed == ["True", "True", refusal, "True"]
