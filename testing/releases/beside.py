#!/usr/bin/env -S python3 -B
"""Runs a release and the current version on the same nodes, and upgrades them while locks are held.

    testing/releases/beside.py            the last release
    testing/releases/beside.py 98128623
    testing/releases/beside.py path/to/everlock

Clients of both versions compete for one lock all the time. The script checks that there is one holder at a time,
that tokens rise, that deleted API keys stay refused, and that each attempt is billed once. It is not part of
scripts/test, since it builds the release.
"""

import argparse
import itertools
import json
import threading
import time
from collections import Counter
from pathlib import Path

import scenario
from services import ROOT, TARGET, Json, Proxy, World, build, expect, program_of, until

LAST_RELEASE = "98128623"
MAX_LEASE = 60_000


class Rivals:
    """Clients that take turns with one lock."""

    def __init__(self, api_key: str) -> None:
        self.api_key = api_key
        # The start and the end of each hold, its token, and the version of its proxy.
        self.holds: list[tuple[float, float, int, str]] = []
        self.stopped = threading.Event()
        self.threads: list[threading.Thread] = []

    def add(self, proxy: Proxy, version: str) -> None:
        for _ in range(4):
            self.threads.append(threading.Thread(target=self.compete, args=(proxy, version), daemon=True))
            self.threads[-1].start()
        until(f"the {version} version holds the lock", lambda: self.counts()[version] >= 20)

    def compete(self, proxy: Proxy, version: str) -> None:
        while not self.stopped.wait(0.01):
            lock, asked = {"key": "contended", "uuid": f"{threading.get_ident()}-{time.time_ns()}"}, time.monotonic()
            status, answer = proxy.lock("acquire", self.api_key, lock | {"lease": 2000})
            if status == 200:
                began = time.monotonic()
                time.sleep(0.005)
                ended = min(time.monotonic(), asked + answer["validity"] / 1000)
                self.holds.append((began, ended, answer["fencingToken"], version))
                proxy.lock("release", self.api_key, lock)

    def counts(self) -> Counter[str]:
        return Counter(version for *_, version in list(self.holds))

    def check(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        valid = sorted(hold for hold in self.holds if hold[0] < hold[1])
        for earlier, later in itertools.pairwise(valid):
            if later[0] < earlier[1] or later[2] <= earlier[2]:
                raise AssertionError(f"two holders, or a token that did not rise: {earlier}, {later}")
        print(f"ok: holds of one lock, one at a time and with rising tokens: {dict(self.counts())}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("release", nargs="?", default=LAST_RELEASE, help="a commit, or the path of its program")
    parser.add_argument("--current", type=Path, help="the current program, so that it is not built")
    parser.add_argument("--nodes", type=int, choices=[1, 5], default=5, help="the number of nodes")
    args = parser.parse_args()
    release, current = program_of(args.release), args.current or build(ROOT, TARGET)
    with World(args.nodes) as world:
        old, facts = scenario.write(world, release, MAX_LEASE)
        rivals = Rivals(facts["apiKey"])
        rivals.add(old[0], "old")
        print(world.run(current, "cluster", "upgrade", "--dry-run"))
        started = time.monotonic()
        print(world.run(current, "cluster", "upgrade"))
        new = Proxy(current, world)
        print(f"a new proxy is ready {time.monotonic() - started:.1f} s after the upgrade began")
        rivals.add(new, "new")
        world.polar.confirms = True
        check_locks(new, facts)
        check_requests(new, facts)
        rivals.check()
        for key in facts["revoked"]:
            expect(401, new.lock("acquire", key, {"key": "any"}))
        print(f"ok: {len(facts['revoked'])} deleted API keys are refused")
        nodes = json.loads(world.run(current, "cluster", "status", "--json"))
        if [(node["maxLease"], node["votes"]) for node in nodes] != [(MAX_LEASE, True)] * args.nodes:
            raise AssertionError(f"the maximum lease has changed, or a node does not vote: {nodes}")
        print("ok: the maximum lease is kept, and all nodes vote")
        scenario.attempt([new], facts, 35)
        check_usage(world, new, facts)


def check_locks(proxy: Proxy, facts: Json) -> None:
    def acquire(held: Json, status: int) -> None:
        response = proxy.lock("acquire", held["apiKey"], held["lock"] | {"uuid": "rival"})
        answer = expect(status, response)
        if held["apiKey"] == facts["licensedKey"]:
            facts["attempts"] += answer["lockAcquisitionAttempts"]
        if status == 200 and answer["fencingToken"] <= held["token"]:
            raise AssertionError(f"the token did not rise: {held['token']}, {answer}")

    for held in facts["held"]:
        acquire(held, 409)
        expect(200, proxy.lock("extend", held["apiKey"], held["lock"] | {"extendBy": 1000}))
        expect(200, proxy.lock("release", held["apiKey"], held["lock"]))
    print(f"ok: {len(facts['held'])} locks were held, and their holders extended and released them")
    for held in facts["held"] + facts["released"]:
        acquire(held, 200)
    print(f"ok: the tokens of {len(facts['held'] + facts['released'])} locks rise")


def check_requests(proxy: Proxy, facts: Json) -> None:
    for request in facts["requests"]:
        answer = expect(request["status"], proxy.lock(request["verb"], facts["apiKey"], request["body"]))
        is_lower = "above" in request and answer["fencingToken"] <= request["above"]
        if is_lower or answer != answer | request["fields"]:
            raise AssertionError(f"{request} got {answer}")
    print(f"ok: {len(facts['requests'])} requests about other kinds of locks got the right responses")


def check_usage(world: World, proxy: Proxy, facts: Json) -> None:
    attempts = facts["attempts"]
    until(f"Polar has {attempts} attempts", lambda: world.polar.billed() >= attempts)
    # The proxies report every five seconds.
    time.sleep(11)
    counted = (scenario.usage(proxy, facts), world.polar.billed())
    if counted != (attempts, attempts):
        raise AssertionError(f"{attempts} attempts, but /usage and Polar have {counted}")
    print(f"ok: /usage and Polar have all {attempts} attempts")


if __name__ == "__main__":
    main()
