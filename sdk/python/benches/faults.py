"""Takes everlock and a plain SET NX PX lock through restarts, a flush and failovers, and prints a Markdown table.

sdk/python/scripts/check --faults runs it. benches/plain-lock.md has the method.
"""

import argparse
import logging
import multiprocessing
import shutil
import signal
import sys
from concurrent.futures import CancelledError
from contextlib import ExitStack
from multiprocessing.queues import SimpleQueue

import trial
from contenders import CONTENDERS
from injections import FAULTS
from results import Case, markdown, problems
from trial import Outcome
from waiting import sleep, stopping


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("everlock", help="the path of the program")
    parser.add_argument("--fault", nargs="+", action="extend", choices=FAULTS, help="default: all but failover-planned")
    parser.add_argument("--lock", nargs="+", action="extend", choices=CONTENDERS, help="default: all but unsafe")
    parser.add_argument("--rounds", type=int, default=3, help="for each case; default: 3")
    # Rounds overlap, but start one by one, which keeps the load low.
    parser.add_argument("--start-every", type=int, default=3, metavar="SECONDS", help="between rounds; default: 3")
    parser.add_argument("--verbose", action="store_true", help="log why everlock was unavailable, and its warnings")
    options = parser.parse_args()
    if min(options.rounds, options.start_every) < 1:
        parser.error("--rounds and --start-every must be at least 1")
    for program in (options.everlock, "redis-server"):
        if not shutil.which(program):
            parser.error(f"can't find the program {program}")
    return options


def run_round(program: str, case: Case, phase: float, finished: SimpleQueue[tuple[Case, Outcome]]) -> None:
    """A round that can't be measured has no outcome. The others still count."""
    multiprocessing.current_process().name = f"{case}, phase {phase:.2f}"
    try:
        outcome = trial.run(program, case.fault, case.contender, phase)
    except Exception:
        if not stopping.is_set():
            logging.exception("the round has failed")
    else:
        logging.info("%s", outcome)
        finished.put((case, outcome))


def measure(program: str, cases: list[Case], rounds: int, start_every: int) -> dict[Case, list[Outcome]]:
    """Each round has a process, since all clients of a process share one thread of the library."""
    # A fork inherits the signal handlers, so a terminated round stops its servers.
    context = multiprocessing.get_context("fork")
    finished: SimpleQueue[tuple[Case, Outcome]] = context.SimpleQueue()
    results: dict[Case, list[Outcome]] = {case: [] for case in cases}
    waiting = [(case, (number + 0.5) / rounds) for number in range(rounds) for case in results]
    with ExitStack() as stack:
        while waiting or context.active_children() or not finished.empty():
            if waiting:
                process = context.Process(target=run_round, args=(program, *waiting.pop(0), finished))
                process.start()
                stack.callback(process.terminate)
            sleep(start_every)
            while not finished.empty():
                case, outcome = finished.get()
                results[case].append(outcome)
    return results


def main() -> None:
    options = arguments()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(processName)s: %(message)s")
    # The clients would warn of each fault.
    logging.getLogger("everlock").setLevel(logging.INFO if options.verbose else logging.ERROR)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: stopping.set())
    faults = options.fault or [fault for fault in FAULTS if fault != "failover-planned"]
    locks = options.lock or [lock for lock in CONTENDERS if lock != "unsafe"]
    cases = [Case(FAULTS[fault], CONTENDERS[lock]) for fault in faults for lock in locks]
    try:
        results = measure(options.everlock, cases, options.rounds, options.start_every)
    except CancelledError:
        sys.exit("stopped")
    print(markdown(results), flush=True)
    if missed := [f"{case}: {text}" for case in results for text in problems(case, results[case], options.rounds)]:
        sys.exit("\n".join(missed))


if __name__ == "__main__":
    main()
