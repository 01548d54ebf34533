"""Plays the table of testing/scenarios, whose README has the steps."""

import asyncio
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import everlock
from servers import PATIENCE, ROOT, until

TABLE = json.loads((ROOT / "testing/scenarios/table.json").read_text())
TIMES = {name: millis / 1000 for name, millis in TABLE["times"].items()}
NOTE = "a note"


def lock_of(client, key, request, **options):
    if "permits" in request:
        return client.semaphore(key, **request, **options)
    if not request:
        return client.lock(key, **options)
    both = client.rw_lock(key, **options)
    return both.write() if "exclusive" in request else both.read()


class Play:
    def __init__(self, scenario, style):
        self.scenario, self.style, self.ending = scenario, style, scenario["ending"]
        self.labels = [style, scenario["kind"], *scenario["options"], self.ending]
        self.name, self.kind = "-".join(self.labels), TABLE["kinds"][scenario["kind"]]
        self.keys = [self.name, self.name + "+"][: self.kind["keys"]]
        self.granted = threading.Event()

    def run(self, nodes, client, rival):
        self.nodes, self.client, self.rival = nodes, client, rival
        if self.ending == "restart":
            # A user of its own, so that only its connections are closed.
            for node in nodes:
                node.redis.execute_command("ACL", "SETUSER", self.name, "on", ">p", "~*", "&*", "+@all")
            urls = [node.url.replace("//", f"//{self.name}:p@") for node in nodes]
            self.client = everlock.Client(urls, node_timeout=10)
        errors = {"error": ArithmeticError, "abort": (KeyboardInterrupt, asyncio.CancelledError)}
        if "refused" in self.scenario:
            with pytest.raises(ValueError, match=self.scenario["refused"]["message"]):
                self.hold(PATIENCE)
        elif error := everlock.LockLost if self.scenario["lost"] else errors.get(self.ending):
            with pytest.raises(error):
                self.wait_and_hold()
        else:
            self.wait_and_hold()
        if self.scenario["stays"]:
            assert rival.status(self.name).holders[0].remaining > TIMES["longLease"]
        else:
            rival.lock(self.name, also=self.keys[1:], wait=PATIENCE).hold().release()

    def wait_and_hold(self):
        if not {"wait", "fifo"} & set(self.labels):
            return self.hold(PATIENCE)
        with ThreadPoolExecutor() as pool, self.rival.lock(self.keys[-1], lease=TIMES["longLease"]):
            if "wait" in self.labels:
                with pytest.raises(everlock.Contended):
                    self.hold(TIMES["shortWait"])
            holding = pool.submit(self.hold, PATIENCE)
            if "fifo" in self.labels:
                until(lambda: self.rival.status(self.name).queue_length == 1)
            assert not self.granted.wait(TIMES["shortWait"])
        return holding.result()

    def hold(self, wait):
        max_hold = TIMES["shortMaxHold" if self.ending == "overrun" else "longMaxHold"]
        lock = lock_of(
            self.client,
            self.name,
            self.kind["request"],
            **({"also": self.keys[1:]} if self.keys[1:] else {}),
            wait=wait,
            lease=TIMES["longLease" if self.ending in ("release", "error", "abort") else "shortLease"],
            fifo="fifo" in self.labels,
            min_hold=TIMES["minHold"] if "minHold" in self.labels else None,
            max_hold=max_hold if "maxHold" in self.labels else None,
            note=NOTE if "note" in self.labels else None,
        )
        if self.style == "async":
            asyncio.run(self.hold_async(lock))
            return
        with lock as held:
            self.work(held)
            assert held.wait_lost(PATIENCE if self.scenario["lost"] else 0) == self.scenario["lost"]
            if self.ending == "abort":
                raise KeyboardInterrupt

    async def hold_async(self, lock):
        async with lock as held:
            await asyncio.to_thread(self.work, held)
            if self.ending == "abort":
                asyncio.current_task().cancel()
                await asyncio.sleep(PATIENCE)
            if self.scenario["lost"]:
                assert await asyncio.wait_for(held.wait_lost_async(), PATIENCE)
            assert held.valid != self.scenario["lost"]

    def work(self, held):
        self.granted.set()
        if self.ending != "overrun":
            self.check()
        if self.ending == "error":
            raise ArithmeticError
        if self.ending == "revoke":
            assert self.rival.revoke(self.name)
        if self.ending == "loss":
            # A renewal between two deletions restores the key.
            key = f"Evermind:anonymous:{self.keys[-1]}"
            until(lambda: [node.redis.delete(key) for node in self.nodes] and held.wait_lost(3))
        if self.ending == "restart":
            assert sum(node.redis.client_kill_filter(user=self.name) for node in self.nodes)
            time.sleep(TIMES["shortLease"])
            self.check()

    def check(self):
        for key in self.keys:
            assert not lock_of(self.rival, key, self.kind["refuses"]).acquire(blocking=False)
            if "admits" in self.kind:
                lock_of(self.rival, key, self.kind["admits"], wait=PATIENCE).hold().release()
            assert (NOTE in [holder.note for holder in self.rival.status(key).holders]) == ("note" in self.labels)


OFFERED = [it for it in TABLE["scenarios"] if not it["conversions"] and it["kind"] != "upgradable"]
PLAYS = [Play(scenario, style) for scenario in OFFERED for style in ("blocking", "async")]


@pytest.fixture(scope="module")
def results(nodes, locks, rival):
    with ThreadPoolExecutor(len(PLAYS)) as pool:
        yield {play: pool.submit(play.run, nodes, locks, rival) for play in PLAYS}


@pytest.mark.parametrize("play", PLAYS, ids=lambda play: play.name)
def test_scenario(results, play):
    results[play].result()
