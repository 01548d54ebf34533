"""Lets a release write the kinds of data that format 3 added.

Each kind adds to `facts["requests"]`: the requests that a later version gets, in this order, with their responses.
"""

import time
from pathlib import Path

from services import Json, Proxy, World, expect, until

DAY = 86_400_000


class Locks:
    """Sends requests now, and notes those for later."""

    def __init__(self, proxy: Proxy, facts: Json) -> None:
        self.proxy, self.api_key, self.lease = proxy, facts["apiKey"], facts["maxLease"] * 9 // 10
        self.requests: list[Json] = facts.setdefault("requests", [])

    def now(self, verb: str, body: Json) -> Json:
        return expect(200, self.proxy.lock(verb, self.api_key, body))

    def acquire(self, body: Json) -> int:
        return int(self.now("acquire", body | {"lease": self.lease})["fencingToken"])

    def later(self, verb: str, body: Json, status: int = 200, **fields: object) -> None:
        self.requests.append({"verb": verb, "body": body, "status": status, "fields": fields})

    def later_refused(self, key: str, **options: object) -> None:
        self.later("acquire", {"key": key, "uuid": "rival", "wait": 0} | options, 409, code="contended")

    def later_granted(self, body: Json, above: int, **fields: object) -> None:
        self.later("acquire", body, **fields)
        self.requests[-1]["above"] = above

    def later_ended(self, holder: Json) -> None:
        self.later("extend", holder | {"lease": self.lease})
        self.later("release", holder)

    def later_free(self, key: str, above: int) -> None:
        self.later_granted({"key": key, "uuid": "rival"}, above)


def write(world: World, program: Path, proxy: Proxy, facts: Json) -> None:
    facts["revoked"].append(world.run(program, "keys", "issue", "--identity", "ended"))
    world.run(program, "keys", "revoke", "--identity", "ended")
    locks = Locks(proxy, facts)
    for kind in [readers, permits, conversions, several, minimum_holds, revocations]:
        kind(locks)
    if len(world.nodes) == 1:
        return
    # So the last node has what a rebuild stores.
    world.nodes[4].stop()
    world.nodes[4].start()
    world.run(program, "cluster", "repair", "--wait", "50s")
    facts["missedRelease"] = tombstone(world, locks)


def readers(locks: Locks) -> None:
    first, second = ({"key": "read", "uuid": f"reader {number}", "shared": True} for number in (1, 2))
    token = max(locks.acquire(first), locks.acquire(second))
    locks.later("status", {"key": "read"}, permitsHeld=2)
    locks.later_ended(first)
    locks.later_refused("read")
    locks.later_ended(second)
    locks.later_free("read", token)


def permits(locks: Locks) -> None:
    pool: Json = {"key": "pool", "permits": 5}
    locks.acquire(pool | {"uuid": "three", "take": 3})
    token = locks.acquire(pool | {"uuid": "one"})
    locks.later_refused(**pool, take=2)
    locks.later_ended(pool | {"uuid": "three"})
    locks.later_refused(**pool, take=5)
    locks.later_granted(pool | {"uuid": "four", "take": 4}, token)
    locks.later_ended(pool | {"uuid": "one"})


def conversions(locks: Locks) -> None:
    upgradable: Json = {"key": "upgradable", "uuid": "editor"}
    token = locks.acquire(upgradable | {"upgradable": True})
    locks.later_refused("upgradable", upgradable=True)
    locks.later_granted(upgradable | {"upgrade": True}, token)
    locks.later_refused("upgradable", shared=True)

    upgraded: Json = {"key": "upgraded", "uuid": "editor"}
    locks.acquire(upgraded | {"upgradable": True})
    token = locks.acquire(upgraded | {"upgrade": True})
    locks.later_refused("upgraded", shared=True)
    locks.later("extend", upgraded | {"lease": locks.lease})
    locks.later_granted(upgraded | {"downgrade": True}, token)
    locks.later_ended(upgraded | {"shared": True})
    locks.later_free("upgraded", token)

    downgraded: Json = {"key": "downgraded", "uuid": "editor"}
    locks.acquire(downgraded)
    token = locks.acquire(downgraded | {"downgrade": True})
    locks.later_refused("downgraded")
    locks.later_ended(downgraded | {"shared": True})
    locks.later_free("downgraded", token)


def several(locks: Locks) -> None:
    holder: Json = {"key": "from", "also": ["to"], "uuid": "transfer#web-1 payment"}
    token = locks.acquire(holder)
    locks.later("status", {"key": "to"}, locked=True, note="web-1 payment")
    locks.later_refused("to")
    locks.later_ended(holder)
    locks.later_free("from", token)


def minimum_holds(locks: Locks) -> None:
    running: Json = {"key": "running job", "uuid": "job", "minHold": DAY}
    locks.acquire(running)
    locks.later_ended(running)
    locks.later("status", {"key": "running job"}, locked=True, finished=True)
    locks.later_refused("running job")

    finished: Json = {"key": "finished job", "uuid": "job", "minHold": DAY}
    token = locks.acquire(finished)
    locks.now("release", finished)
    locks.later("status", {"key": "finished job"}, locked=True, finished=True)
    locks.later_refused("finished job")
    locks.later("release", {"key": "finished job", "uuid": "job"})
    locks.later_free("finished job", token)


def revocations(locks: Locks) -> None:
    writer: Json = {"key": "revoked", "uuid": "stuck"}
    for holder in [writer, writer | {"key": "revoked reader", "shared": True}]:
        token = locks.acquire(holder)
        locks.now("revoke", {"key": holder["key"]})
        locks.later("extend", holder | {"lease": locks.lease}, 409, code="revoked")
        locks.later_refused(holder["key"])
        locks.later("release", holder)
        locks.later_granted(holder, token)


def tombstone(world: World, locks: Locks) -> str:
    """Releases an extended lock, which two nodes keep as if they had missed that. Returns its key on the nodes."""
    holder, key = {"key": "missed", "uuid": "gone"}, "Evermind:acme:missed"
    token = locks.acquire(holder)
    locks.now("extend", holder | {"lease": locks.lease})
    missing = world.nodes[1:3]
    until("the nodes have the lock", lambda: all(node.command("EXISTS", key) for node in missing))
    values = [node.command("GET", key) for node in missing]
    locks.now("release", holder)
    # The proxy checks its copies a second after it has made them.
    time.sleep(2)
    for node, value in zip(missing, values, strict=True):
        node.command("SET", key, value, "PX", str(locks.lease))
        for name in node.command("KEYS", "everlock~tombstone:*"):
            node.command("DEL", name)
    locks.later_free("missed", token)
    return key
