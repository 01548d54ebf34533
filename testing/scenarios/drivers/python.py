"""The Python client of the situations. ../README.md describes its lines."""

import asyncio
import ctypes
import os
import sys
import time

import everlock

WORDS = {everlock.Contended: "busy", everlock.Unavailable: "unavailable", everlock.LockLost: "lost"}
NODE_TIMEOUT = int(os.environ.get("NODE_TIMEOUT", "1000")) / 1000
locks = everlock.Client(
    sys.argv[2:],
    patience=int(sys.argv[1]) / 1000 or None,
    node_timeout=NODE_TIMEOUT,
    identity=os.environ.get("IDENTITY"),
    prefix=os.environ.get("NAME_PREFIX"),
)


def lock(name: str, kind: str, **options: float | None) -> everlock.Lock:
    if kind == "read":
        return locks.rw_lock(name, **options).read()
    if kind == "permit":
        return locks.semaphore(name, 2, **options)
    return locks.lock(name, fifo=kind == "fifo", **options)


async def backlog(seconds: float) -> int:
    async def task() -> int:
        turns = 0
        while time.monotonic() < end:
            # This call keeps the GIL.
            libc.usleep(50_000)
            await asyncio.sleep(0)
            turns += 1
        return turns

    end, libc = time.monotonic() + seconds, ctypes.PyDLL(None)
    return max(await asyncio.gather(*(task() for _ in range(12))))


def serve_limit(line: str, held: everlock.Held) -> None:
    if line == "hang":
        held.wait_lost()
        # Only the error of a call tells why a lock is lost.
        try:
            held.set_time_limit(1)
        except everlock.LockLost as error:
            print("told", "time_limit" if "time limit" in str(error) else "other")
        return
    try:
        held.set_time_limit(int(line.split()[1]) / 1000)
        print("moved", int(held.remaining() * 1000))
    except everlock.EverlockError as error:
        print(WORDS.get(type(error), "error"), error)


def serve(innermost: everlock.Held | None = None) -> None:
    while (line := input()) != "release":
        if innermost and line.split()[0] in ("hang", "limit"):
            serve_limit(line, innermost)
            continue
        name, kind, *times = line.split()
        if name == "backlog":
            print("turns", asyncio.run(backlog(int(kind) / 1000)))
            continue
        wait, lease, min_hold, *limit = (int(millis) / 1000 for millis in times)
        wait = None if wait < 0 else wait
        try:
            options = {"time_limit": limit[0]} if limit else {}
            with lock(name, kind, wait=wait, lease=lease or None, min_hold=min_hold, **options) as held:
                print("held")
                serve(held)
            print("done")
        except everlock.EverlockError as error:
            print(WORDS.get(type(error), "error"), error)


print("ready")
serve()
