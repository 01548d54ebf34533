"""The Python client of the situations. ../README.md describes its lines."""

import sys

import everlock

WORDS = {everlock.Contended: "busy", everlock.Unavailable: "unavailable", everlock.LockLost: "lost"}
locks = everlock.Client(sys.argv[2:], patience=int(sys.argv[1]) / 1000 or None, node_timeout=1)


def serve():
    while (line := input()) != "release":
        name, kind, *times = line.split()
        wait, lease, min_hold = (int(millis) / 1000 for millis in times)
        wait = None if wait < 0 else wait
        try:
            with locks.lock(name, fifo=kind == "fifo", wait=wait, lease=lease or None, min_hold=min_hold):
                print("held")
                serve()
            print("done")
        except everlock.EverlockError as error:
            print(WORDS.get(type(error), "error"), error)


print("ready")
serve()
