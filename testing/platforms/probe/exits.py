"""Ends programs while their daemon threads wait for locks, take them and release them. None may crash or hang.

python exits.py URL COUNT
"""

import asyncio
import faulthandler
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable

import everlock

PATIENCE = 120


class SlowEnd:
    """Lets the threads wake while Python frees its modules, as they do in a large application."""

    def __del__(self, sleep: Callable[[float], None] = time.sleep) -> None:
        sleep(0.3)


def wait(locks: everlock.Client, busy: str, free: str) -> None:
    with locks.lock(busy):
        print("a second holder")


def lock(locks: everlock.Client, busy: str, free: str) -> None:
    with locks.lock(free):
        pass


def hold(locks: everlock.Client, busy: str, free: str) -> None:
    with locks.rw_lock(free).read().hold():
        locks.status(free)


def try_in_vain(locks: everlock.Client, busy: str, free: str) -> None:
    assert not locks.lock(busy).acquire(blocking=False)


def lock_in_task(locks: everlock.Client, busy: str, free: str) -> None:
    async def task() -> None:
        async with locks.semaphore(free, 2):
            await locks.list_async(free)

    asyncio.run(task())


def make_client(locks: everlock.Client, busy: str, free: str) -> None:
    everlock.Client.memory().rw_lock(free)


# The threads of each program.
MIXES = [[wait, lock], [wait, *[lock, hold] * 4], [wait, hold, try_in_vain, lock_in_task], [wait, lock, make_client]]
# Without a delay, the threads are in their first calls.
DELAYS = [0, 0.02, 0.2]


def program(url: str, number: int) -> None:
    def repeat(work: Callable[[everlock.Client, str, str], None], free: str) -> None:
        while True:
            work(locks, busy, free)

    faulthandler.enable()
    # The globals of this module are never freed, since the threads refer to them.
    vars(sys)["slow_end"] = SlowEnd()
    # Threads then lose the GIL at many more places.
    sys.setswitchinterval(1e-5)
    locks, busy = everlock.Client(url, node_timeout=10), f"exits-{os.urandom(8).hex()}"
    locks.lock(busy, lease=30, wait=PATIENCE).hold()
    for index, work in enumerate(MIXES[number % len(MIXES)]):
        threading.Thread(target=repeat, args=[work, f"{busy}-{index}"], daemon=True).start()
    time.sleep(DELAYS[number % len(DELAYS)])
    print("ending")


def ends_cleanly(url: str, number: int) -> bool:
    command = [sys.executable, __file__, url, "--program", str(number)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    is_clean = (ran.returncode, ran.stdout) == (0, "ending\n") and "Traceback" not in ran.stderr
    if not is_clean:
        print(f"program {number} has the exit code {ran.returncode}:\n{ran.stdout}{ran.stderr}", file=sys.stderr)
    return is_clean


def main(url: str, count: int) -> None:
    clean = sum(ends_cleanly(url, number) for number in range(count))
    print(f"daemon threads: {clean} of {count} exits are clean")
    sys.exit(clean < count)


if __name__ == "__main__":
    if sys.argv[2] == "--program":
        program(sys.argv[1], int(sys.argv[3]))
    else:
        main(sys.argv[1], int(sys.argv[2]))
