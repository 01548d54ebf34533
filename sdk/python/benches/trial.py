"""Takes one lock through one fault, and counts. docs/internals/plain-lock.md defines the numbers."""

import math
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from contenders import Client, Contender, Hold
from injections import Fault
from plain_lock import RENEWALS_PER_LEASE
from setups import Node
from waiting import sleep, until

HOLDERS = 4
RIVAL_EVERY = 1
PROBE_EVERY = 0.2
# A longer time between two grants is a gap, even if no try has failed.
LONGEST_STEP = 1
# The longest pause, a lease and a margin.
GIVE_UP_AFTER = 350


@dataclass(frozen=True)
class Outcome:
    second_holders: int
    lost_holders: int
    # Infinite if the locks never came back.
    seconds_without_locks: float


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


def rival(client: Client, name: str, first: Hold, ended: threading.Event) -> bool:
    """Tries to take a held lock, and returns whether it became a second holder."""
    while not ended.wait(RIVAL_EVERY):
        if second := client.try_lock(name):
            # A hold never becomes valid again, so both were valid at the first of these checks.
            overlaps = first.is_valid() and second.is_valid()
            ended.wait()
            second.release()
            return overlaps
    return False


def run(program: str, fault: Fault, contender: Contender, phase: float) -> Outcome:
    """`phase`, from 0 to 1, shifts the fault against the renewals."""
    with ExitStack() as stack:
        victim = Node(stack, fault.settings, is_replicated=fault.is_failover)
        others = [Node(stack, fault.settings) for _ in range(contender.nodes - 1)]
        connect = contender.set_up(program, [victim, *others], fault.lease)
        holding, rivalling, probing = clients = connect(), connect(), connect()
        until("the first locks", lambda: all(map(try_new_name, clients)))

        threads = stack.enter_context(ThreadPoolExecutor(HOLDERS + 1))
        fault_is_over, ended = threading.Event(), threading.Event()
        stack.callback(ended.set)
        holds, rivals = [], []
        spacing = fault.lease / RENEWALS_PER_LEASE / HOLDERS
        for number in range(HOLDERS):
            if number == HOLDERS // 2:
                fault.prepare(victim)
            if not (hold := holding.try_lock(name := f"held{number}")):
                raise RuntimeError("a free lock was refused before the fault")
            holds.append(hold)
            rivals.append(threads.submit(rival, rivalling, name, hold, ended))
            sleep(spacing if len(holds) < HOLDERS else spacing * phase)

        gaps = threads.submit(probe, probing, fault.lease, fault_is_over, ended)
        fault.inject(victim)
        fault_is_over.set()
        seconds = gaps.result()
        ended.set()
        # The rivals end before the holders release their locks.
        second_holders = sum(overlaps.result() for overlaps in rivals)
        return Outcome(second_holders, sum(not hold.release() for hold in holds), seconds)
