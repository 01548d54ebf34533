"""Turns the outcomes of the rounds into Markdown, and checks them against everlock's targets."""

import math
import statistics
from collections.abc import Iterator
from typing import NamedTuple

from contenders import Contender
from injections import Fault
from trial import GIVE_UP_AFTER, HOLDERS, Outcome

COLUMNS = [
    "fault",
    "lock",
    "second holders",
    "longest overlap, s",
    "lost holders",
    "without new locks, s",
    "later than a plain lock, s",
]


class Case(NamedTuple):
    fault: Fault
    contender: Contender

    def __str__(self) -> str:
        return f"{self.fault.title} ({self.contender.title})"


def seconds(time: float) -> str:
    return "no end" if math.isinf(time) else f"{time:.1f}"


def row(case: Case, outcomes: list[Outcome]) -> list[str]:
    holders = HOLDERS * len(outcomes)
    overlaps = [overlap for outcome in outcomes for overlap in outcome.overlaps]
    gaps = [outcome.seconds_without_locks for outcome in outcomes]
    median, least, most = map(seconds, (statistics.median(gaps), min(gaps), max(gaps)))
    return [
        case.fault.title,
        case.contender.title,
        f"{len(overlaps)} of {holders}",
        seconds(max(overlaps)) if overlaps else "none",
        f"{sum(outcome.lost_holders for outcome in outcomes)} of {holders}",
        median if least == most else f"{median} ({least} to {most})",
        seconds(max(outcome.delay for outcome in outcomes)) if case.contender.is_everlock else "",
    ]


def markdown(results: dict[Case, list[Outcome]]) -> str:
    rows = [row(case, outcomes) for case, outcomes in results.items() if outcomes]
    lines = [f"| {' | '.join(cells)} |" for cells in (COLUMNS, *rows)]
    lines.insert(1, "|---" * len(COLUMNS) + "|")
    sizes = [size / 1e6 for outcomes in results.values() for outcome in outcomes for size in outcome.added_memory]
    if sizes:
        lines += ["", f"Each of the two added servers had {min(sizes):.1f} to {max(sizes):.1f} MB of resident memory."]
    return "\n".join(lines)


def problems(case: Case, outcomes: list[Outcome], rounds: int) -> Iterator[str]:
    """Each round must meet the targets, not only the median."""
    fault, contender = case
    if len(outcomes) < rounds:
        yield f"only {len(outcomes)} of {rounds} rounds were measured"
    if not contender.is_everlock or not outcomes:
        return
    may_overlap = fault.cuts_holders_off and contender.has_short_pause
    if any(outcome.overlaps for outcome in outcomes) and not may_overlap:
        yield "a lock had a second holder"
    if any(outcome.lost_holders for outcome in outcomes) and not fault.cuts_holders_off:
        yield "a holder has lost its lock"
    if math.isinf(delay := max(outcome.delay for outcome in outcomes)):
        yield f"no new lock within {GIVE_UP_AFTER} s"
    elif delay > contender.max_delay:
        yield f"new locks were back {delay:.2f} s later than a plain lock; the limit is {contender.max_delay} s"
