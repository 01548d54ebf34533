"""Takes one lock through one fault, and counts. benches/plain-lock.md defines the numbers."""

import math
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from contenders import Client, Contender, Hold
from injections import Fault
from link import Link
from plain_lock import RENEWALS_PER_LEASE, PlainClient
from setups import Node, Route
from waiting import sleep, until

HOLDERS = 4
RIVAL_EVERY = 1
PROBE_EVERY = 0.2
WATCH_EVERY = 0.05
# A longer time between two grants is a gap, even if no try has failed.
LONGEST_STEP = 1
# The longest pause, a lease and a margin.
GIVE_UP_AFTER = 120


@dataclass(frozen=True)
class Outcome:
    # The seconds with two holders, for each lock that had two.
    overlaps: list[float]
    lost_holders: int
    # Infinite if the locks never came back.
    seconds_without_locks: float
    # The same for a plain lock on the same primary. It has met the same outage, however long Sentinel's election took.
    seconds_without_plain_locks: float
    # The resident bytes of each server that was added to the primary.
    added_memory: list[int]

    @property
    def delay(self) -> float:
        return max(0.0, self.seconds_without_locks - self.seconds_without_plain_locks)


def try_new_name(client: Client) -> float | None:
    """Takes and releases a free lock, and returns the time of its grant."""
    if not (hold := client.try_lock(uuid.uuid4().hex)):
        return None
    granted = time.monotonic()
    hold.release()
    return granted


def probe(client: Client, lease: float, fault_is_over: threading.Event, ended: threading.Event) -> float:
    """Adds up the gaps between grants, until a whole lease after the fault has had none."""
    start = last_grant = calm_since = time.monotonic()
    gaps, has_failed = 0.0, False
    while last_grant < calm_since + lease and not ended.is_set():
        if time.monotonic() > start + GIVE_UP_AFTER:
            return math.inf if has_failed else gaps
        sleep(PROBE_EVERY)
        if (granted := try_new_name(client)) is None:
            has_failed = True
            continue
        if is_gap := has_failed or granted - last_grant > LONGEST_STEP:
            gaps += granted - last_grant
        if is_gap or not fault_is_over.is_set():
            calm_since = granted
        last_grant, has_failed = granted, False
    return gaps


def overlap(first: Hold, second: Hold, ended: threading.Event) -> float | None:
    """The seconds from now on for which both are valid, or None if one has ended already."""
    start, seconds = time.monotonic(), None
    # A hold never becomes valid again, so both were valid at the first of these checks.
    while first.is_valid() and second.is_valid():
        seconds = time.monotonic() - start
        if ended.wait(WATCH_EVERY):
            break
    return seconds


def rival(client: Client, name: str, first: Hold, taken: set[str], ended: threading.Event) -> float | None:
    """Tries to take a held lock. If it became a second holder, it returns for how long."""
    while not ended.wait(RIVAL_EVERY):
        if second := client.try_lock(name):
            seconds = overlap(first, second, ended)
            taken.add(name)
            ended.wait()
            second.release()
            return seconds
    return None


def run(program: str, fault: Fault, contender: Contender, phase: float) -> Outcome:
    """`phase`, from 0 to 1, shifts the fault against the renewals."""
    with ExitStack() as stack:
        victim = Node(stack, fault.settings, is_replicated=fault.is_failover)
        added = [Node(stack, ()) for _ in range(contender.nodes - 1)]
        nodes = [victim, *added]
        routes = [node.route for node in nodes]
        contender.set_up(program, routes)
        links = [Link(stack, node.primary.host, node.primary.port) for node in nodes if fault.cuts_holders_off]
        holding = contender.connect([Route(link.url) for link in links] or routes, fault.lease)
        rivalling, probing = contender.connect(routes, fault.lease), contender.connect(routes, fault.lease)
        plain = PlainClient(victim.route, fault.lease)
        until("the first locks", lambda: all(map(try_new_name, (holding, rivalling, probing, plain))))

        threads = stack.enter_context(ThreadPoolExecutor(HOLDERS + 2))
        fault_is_over, ended = threading.Event(), threading.Event()
        stack.callback(ended.set)
        holds, rivals = [], []
        taken: set[str] = set()
        spacing = fault.lease / RENEWALS_PER_LEASE / HOLDERS
        for number in range(HOLDERS):
            if number == HOLDERS // 2:
                fault.prepare(victim)
            if not (hold := holding.try_lock(name := f"held{number}")):
                raise RuntimeError("a free lock was refused before the fault")
            holds.append(hold)
            rivals.append(threads.submit(rival, rivalling, name, hold, taken, ended))
            sleep(spacing if len(holds) < HOLDERS else spacing * phase)

        probes = [threads.submit(probe, client, fault.lease, fault_is_over, ended) for client in (probing, plain)]
        for link in links:
            link.cut()
        fault.inject(victim)
        fault_is_over.set()
        seconds, plain_seconds = (gaps.result() for gaps in probes)
        if math.isinf(plain_seconds):
            raise RuntimeError("the primary has not come back")
        if fault.cuts_holders_off:
            until("the rivals to take over all locks", lambda: len(taken) == HOLDERS)
        memory = [node.primary.call("INFO", "memory")["used_memory_rss"] for node in added]
        ended.set()
        # The rivals end before the holders release their locks.
        overlaps = [both for future in rivals if (both := future.result()) is not None]
        return Outcome(overlaps, sum(not hold.release() for hold in holds), seconds, plain_seconds, memory)
