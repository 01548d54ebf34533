"""Takes everlock and a plain SET NX PX lock through restarts, a flush and failovers, and prints a Markdown table.

sdk/python/scripts/check --faults runs it. docs/internals/plain-lock.md has the method.
"""

import argparse
import logging
import math
import shutil
import signal
import statistics
import sys
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from typing import NamedTuple

import trial
from contenders import CONTENDERS, Contender
from injections import FAULTS, Fault
from trial import HOLDERS, Outcome
from waiting import sleep, stopping

# Rounds overlap, but start one by one, which keeps the load low.
START_EVERY = 5
START_LONG_EVERY = 1


class Case(NamedTuple):
    fault: Fault
    contender: Contender

    @property
    def is_long(self) -> bool:
        """Whether it has the pause of five minutes."""
        return self.fault.is_failover and self.contender is CONTENDERS["one"]

    def __str__(self) -> str:
        return f"{self.fault.title} ({self.contender.title})"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("everlock", help="the path of the program")
    parser.add_argument("--fault", nargs="+", action="extend", choices=FAULTS, help="default: all but failover-planned")
    parser.add_argument("--lock", nargs="+", action="extend", choices=CONTENDERS, help="default: all but unsafe")
    parser.add_argument("--rounds", type=int, default=3, help="for each case; default: 3")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    for program in (options.everlock, "redis-server"):
        if not shutil.which(program):
            parser.error(f"can't find the program {program}")
    return options


def run_round(program: str, case: Case, phase: float) -> Outcome | None:
    """Returns None for a round that could not be measured, so that the others still count."""
    try:
        outcome = trial.run(program, case.fault, case.contender, phase)
    except Exception:
        if stopping.is_set():
            raise CancelledError from None
        logging.exception("%s: the round has failed", case)
        return None
    logging.info("%s: %s", case, outcome)
    return outcome


def measure(program: str, cases: list[Case], rounds: int) -> dict[Case, list[Outcome]]:
    started: dict[Case, list[Future[Outcome | None]]] = {case: [] for case in cases}
    with ThreadPoolExecutor(len(started) * rounds) as pool:
        for case in sorted(started, key=lambda case: not case.is_long):
            for number in range(rounds):
                started[case].append(pool.submit(run_round, program, case, (number + 0.5) / rounds))
                sleep(START_LONG_EVERY if case.is_long else START_EVERY)
    return {case: [outcome for run in runs if (outcome := run.result())] for case, runs in started.items()}


def row(case: Case, outcomes: list[Outcome]) -> str:
    holders = HOLDERS * len(outcomes)
    gaps = [outcome.seconds_without_locks for outcome in outcomes]
    median, least, most = (
        "no end" if math.isinf(gap) else f"{gap:.1f}" for gap in (statistics.median(gaps), min(gaps), max(gaps))
    )
    cells = [
        case.fault.title,
        case.contender.title,
        f"{sum(outcome.second_holders for outcome in outcomes)} of {holders}",
        f"{sum(outcome.lost_holders for outcome in outcomes)} of {holders}",
        median if least == most else f"{median} ({least} to {most})",
    ]
    return f"| {' | '.join(cells)} |"


def problem(case: Case, outcomes: list[Outcome], rounds: int) -> str | None:
    if case.contender.is_everlock:
        if any(outcome.second_holders for outcome in outcomes):
            return f"{case}: a lock had a second holder"
        if any(math.isinf(outcome.seconds_without_locks) for outcome in outcomes):
            return f"{case}: no new lock within {trial.GIVE_UP_AFTER} s"
    return f"{case}: only {len(outcomes)} of {rounds} rounds were measured" if len(outcomes) < rounds else None


def main() -> None:
    options = arguments()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    # The clients would warn of each fault.
    logging.getLogger("everlock").setLevel(logging.ERROR)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: stopping.set())
    faults = options.fault or [fault for fault in FAULTS if fault != "failover-planned"]
    locks = options.lock or ["plain", "one", "three"]
    cases = [Case(FAULTS[fault], CONTENDERS[lock]) for fault in faults for lock in locks]
    try:
        results = measure(options.everlock, cases, options.rounds).items()
    except CancelledError:
        sys.exit("stopped")
    print("| fault | lock | second holders | lost holders | seconds without new locks |\n|---|---|---|---|---|")
    print("\n".join(row(case, outcomes) for case, outcomes in results if outcomes))
    if problems := [text for case, outcomes in results if (text := problem(case, outcomes, options.rounds))]:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
