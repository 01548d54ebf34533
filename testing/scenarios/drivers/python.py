"""The Python client of the situations. ../README.md describes its lines."""

import os
import sys

import everlock

WORDS = {everlock.Contended: "busy", everlock.Unavailable: "unavailable", everlock.LockLost: "lost"}
NODE_TIMEOUT = int(os.environ.get("NODE_TIMEOUT", "1000")) / 1000
locks = everlock.Client(sys.argv[2:], patience=int(sys.argv[1]) / 1000 or None, node_timeout=NODE_TIMEOUT)


def lock(name: str, kind: str, **options: float | None) -> everlock.Lock:
    if kind == "read":
        return locks.rw_lock(name, **options).read()
    if kind == "permit":
        return locks.semaphore(name, 2, **options)
    return locks.lock(name, fifo=kind == "fifo", **options)


def serve():
    while (line := input()) != "release":
        name, kind, *times = line.split()
        wait, lease, min_hold = (int(millis) / 1000 for millis in times)
        wait = None if wait < 0 else wait
        try:
            with lock(name, kind, wait=wait, lease=lease or None, min_hold=min_hold):
                print("held")
                serve()
            print("done")
        except everlock.EverlockError as error:
            print(WORDS.get(type(error), "error"), error)


print("ready")
serve()
