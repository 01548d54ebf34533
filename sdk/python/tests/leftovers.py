"""For tests that leave locks held. Their clients would otherwise log the losses during later tests."""

from contextlib import contextmanager

from everlock import _process


@contextmanager
def without_leftovers():
    process = _process.current()
    holds, clients = set(process.holds), set(process.clients)
    try:
        yield
    finally:
        for hold in process.holds - holds:
            hold.release().wait(5)
            process.holds.discard(hold)
        process.holders = {holder: hold for holder, hold in process.holders.items() if hold in holds}
        for settings in set(process.clients) - clients:
            process.clients.pop(settings, None)
        process.warnings.log_all()
