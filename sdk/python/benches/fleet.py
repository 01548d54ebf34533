"""Many processes wait for one lock on one server, and hold it for 5 ms each. Compares everlock with redis-py's lock.

sdk/python/scripts/check --fleet runs it. A process asks again as soon as it has released the lock. The clients take
turns in each round, with their default settings and a new server. The run fails if two processes hold the lock at once.

Commands are all that Redis counts, so also those within scripts and those of new connections. A wait is unfinished if
it goes on at the end of the turn. That is so for almost each process, so only long ones are counted.
"""

import argparse
import multiprocessing
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from itertools import pairwise
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import NamedTuple, cast

import redis
from rates import Locks, start_server
from waiting import PATIENCE

import everlock

HOLD = 0.005
WARM_UP = 2
LONG_WAIT = 5
RATE = "locks a second"


class Hold(NamedTuple):
    """Times on the monotonic clock, which all processes share."""

    asked: float
    began: float
    ended: float


def ours(url: str) -> Locks:
    return everlock.Client(url).lock


def peer(url: str) -> Locks:
    server = redis.Redis.from_url(url)
    return lambda name: cast(AbstractContextManager[object], server.lock(name, timeout=10))


def contend(connect: Callable[[str], Locks], url: str, ready: Barrier, record: Path) -> None:
    """Runs until it is killed, and writes one line for each hold."""
    locks = connect(url)
    # A lock of its own opens the connection.
    with locks(record.name):
        lock = locks("contended")
    ready.wait(PATIENCE)
    with record.open("w", buffering=1) as lines:
        while True:
            asked = time.monotonic()
            with lock:
                began = time.monotonic()
                time.sleep(HOLD)
                ended = time.monotonic()
            lines.write(f"{asked} {began} {ended}\n")


def sample(server: redis.Redis) -> tuple[float, int]:
    """The time, and the commands until then."""
    commands = server.info("stats")["total_commands_processed"]
    return time.monotonic(), commands


def turn(connect: Callable[[str], Locks], program: str, processes: int, seconds: float) -> dict[str, float]:
    context = multiprocessing.get_context("fork")
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        url = start_server(stack, folder)
        command = [program, "cluster", "init", "--new", "--wait=30s", f"--node={url}"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        ready, records = context.Barrier(processes + 1), [Path(folder, str(number)) for number in range(processes)]
        workers = [context.Process(target=contend, args=(connect, url, ready, record)) for record in records]
        with ExitStack() as running, redis.Redis.from_url(url) as server:
            for worker in workers:
                worker.start()
                running.callback(worker.kill)
                stack.callback(worker.join)
            ready.wait(PATIENCE)
            time.sleep(WARM_UP)
            start, before = sample(server)
            time.sleep(seconds)
            end, after = sample(server)
            if not all(worker.is_alive() for worker in workers):
                raise SystemExit("a process has failed: see its error above")
        holds = [[Hold(*map(float, line.split())) for line in path.read_text().split("\n")[:-1]] for path in records]
    check_exclusion(holds)
    return figures(holds, start, end, after - before)


def check_exclusion(holds: list[list[Hold]]) -> None:
    for earlier, later in pairwise(sorted((hold for own in holds for hold in own), key=lambda hold: hold.began)):
        if later.began < earlier.ended:
            raise SystemExit(f"two processes have held the lock at once: {earlier} and {later}")


def figures(holds: list[list[Hold]], start: float, end: float, commands: int) -> dict[str, float]:
    counted = [[hold for hold in own if start <= hold.began < end] for own in holds]
    shares = list(map(len, counted))
    waits = [hold.began - hold.asked for own in counted for hold in own]
    if not waits:
        raise SystemExit("no process has got the lock")
    unfinished = [end - max((hold.ended for hold in own if hold.began < end), default=start - WARM_UP) for own in holds]
    return {
        RATE: sum(shares) / (end - start),
        "commands for each lock": commands / sum(shares),
        "fewest locks of a process": min(shares),
        "mean locks of a process": statistics.mean(shares),
        "most locks of a process": max(shares),
        "processes without a lock": shares.count(0),
        f"unfinished waits over {LONG_WAIT} s": sum(wait > LONG_WAIT for wait in unfinished),
        "longest wait, finished or not, s": max(waits + unfinished),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the path of everlock")
    parser.add_argument("--processes", type=int, default=200, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=60, help="the length of a turn; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="the table has their medians; default: %(default)s")
    options = parser.parse_args()
    load = options.program, options.processes, options.seconds
    rounds = [(turn(ours, *load), turn(peer, *load)) for _ in range(options.rounds)]
    print(f"{'':34}{'everlock':>10}{'redis-py':>10}")
    for name in rounds[0][0]:
        medians = (statistics.median(pair[side][name] for pair in rounds) for side in (0, 1))
        print(f"{name:34}" + "".join(f"{round(median, 1):10g}" for median in medians))
    ratios = sorted(own[RATE] / other[RATE] for own, other in rounds)
    print(f"{statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}) times the rate of redis-py")


if __name__ == "__main__":
    main()
