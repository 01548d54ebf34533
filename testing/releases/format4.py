"""Lets a release write the kinds of data that format 4 added: reclaimed locks, and the marker after their wait."""

from pathlib import Path

from format3 import Locks
from services import Json, Proxy, World, until


def write(world: World, program: Path, proxies: list[Proxy], facts: Json) -> None:
    locks, node = Locks(proxies[0], facts), world.nodes[0]
    # The restart forgets only the locks below.
    node.command("SAVE")
    holders: list[Json] = [{"key": "reclaimed", "uuid": "job"}, {"key": "reclaimed permit", "uuid": "job", "permits": 3}]
    grants = [locks.now("acquire", holder | {"lease": locks.lease}) for holder in holders]
    node.stop()
    node.start()
    for holder, grant in zip(holders, grants, strict=True):
        reclaim(locks, holder | {"lease": locks.lease, "receipt": grant["receipt"], "validFor": locks.lease // 2})
        locks.later_refused(holder["key"])
        locks.later_ended(holder)
        locks.later_free(holder["key"], grant["fencingToken"])
    world.run(program, "cluster", "resume")
    until("the proxies are ready", lambda: all(proxy.request("GET", "/readyz")[0] == 200 for proxy in proxies))


def reclaim(locks: Locks, body: Json) -> None:
    until("the lock is reclaimed", lambda: locks.proxy.lock("extend", locks.api_key, body)[0] == 200)
