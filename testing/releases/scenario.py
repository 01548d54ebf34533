"""Lets a release write each kind of data that it stores."""

import time
from pathlib import Path

import format3
import format4
from services import LICENCE, Json, Proxy, World, expect, until


def write(world: World, program: Path, max_lease: int) -> tuple[list[Proxy], Json]:
    """Returns two running proxies, and the facts that later versions must find. Times are in milliseconds."""
    world.initialise(program, max_lease)
    if world.has_rebuilds():
        world.run(program, "cluster", "set", "--recovery-wait", f"{max_lease - 1000}ms")
    proxies = [Proxy(program, world), Proxy(program, world)]
    if len(world.nodes) > 1:
        # The last node loses its data, so it is guarded. From format 3 on, it is then rebuilt.
        world.nodes[4].stop()
        world.nodes[4].start()
        until("the node is guarded", lambda: world.nodes[4].command("EXISTS", "everlock~marker"))

    def issue() -> str:
        return world.run(program, "keys", "issue", "--identity", "acme")

    def create() -> str:
        return str(expect(200, proxies[0].request("POST", "/api-key", licenceKey=LICENCE["key"]))["apiKey"])

    facts: Json = {"maxLease": max_lease, "licence": LICENCE, "apiKey": issue(), "licensedKey": create()}
    facts["revoked"] = [issue(), create()]
    world.run(program, "keys", "revoke", facts["revoked"][0])
    deleted = {"licenceKey": LICENCE["key"], "apiKey": facts["revoked"][1]}
    expect(204, proxies[0].request("DELETE", "/api-key", **deleted))
    write_usage(world, proxies, facts)
    write_locks(world, proxies[0], facts)
    if world.has_rebuilds():
        format3.write(world, program, proxies[0], facts)
    until("the usage is stored", lambda: usage(proxies[1], facts) == facts["attempts"])
    if world.has_reclaims():
        format4.write(world, program, proxies, facts)
    return proxies, facts


def usage(proxy: Proxy, facts: Json) -> int:
    return int(proxy.request("GET", "/usage", facts["licensedKey"])[1].get("attempts", -1))


def attempt(proxies: list[Proxy], facts: Json, count: int) -> None:
    """Makes attempts that count for the licence."""
    for number in range(count):
        proxy, lock = proxies[number % len(proxies)], {"key": "counted", "uuid": f"owner-{number}"}
        acquired = expect(200, proxy.lock("acquire", facts["licensedKey"], lock))
        expect(200, proxy.lock("release", facts["licensedKey"], lock))
        facts["attempts"] = facts.get("attempts", 0) + acquired["lockAcquisitionAttempts"]


def write_usage(world: World, proxies: list[Proxy], facts: Json) -> None:
    """Leaves attempts that were reported, that were reported without a confirmation, and that were not."""
    attempt(proxies, facts, 20)
    until("Polar has the usage", lambda: world.polar.billed() == facts["attempts"])
    billed = world.polar.billed()
    # The response is on its way.
    time.sleep(0.5)
    world.polar.confirms = False
    attempt(proxies, facts, 6)
    until("Polar has more usage", lambda: world.polar.billed() > billed)
    attempt(proxies, facts, 3)


def write_locks(world: World, proxy: Proxy, facts: Json) -> None:
    api_key, lease = facts["apiKey"], facts["maxLease"] * 9 // 10

    def acquire(name: str, key: str = api_key, **options: object) -> Json:
        lock: Json = {"key": name, "uuid": f"owner of {name}"}
        lock |= {"permits": options["permits"]} if "permits" in options else {}
        acquired = expect(200, proxy.lock("acquire", key, lock | {"lease": lease} | options))
        if key == facts["licensedKey"]:
            facts["attempts"] += acquired["lockAcquisitionAttempts"]
        return {"apiKey": key, "lock": lock, "token": acquired["fencingToken"]}

    def released(name: str) -> Json:
        held = acquire(name)
        expect(200, proxy.lock("release", api_key, held["lock"]))
        return held

    held = [acquire("orders:42"), acquire("größe~fence:*"), acquire("queued", fifo=True), acquire("extended")]
    expect(200, proxy.lock("extend", api_key, held[-1]["lock"] | {"extendBy": 1000}))
    acquire("repeated")
    held += [acquire("repeated"), acquire("licensed", facts["licensedKey"])]
    if not world.has_format_1():
        held.append(acquire("one permit", permits=1))
    facts["released"] = [released("released")]
    if world.has_rebuilds():
        # These nodes take no token that is far ahead.
        facts["held"] = held
        return
    # As after a client with a fast clock, these tokens are ahead of the nodes' clocks. So they only rise in a
    # later version if it reads them.
    for name in ["ahead", "ahead and held"]:
        ahead = str(time.time_ns() // 1000 + facts["maxLease"] * 800)
        for node in world.nodes:
            if world.has_format_1():
                fence = f"{ahead} {0:016} 000  -"
                node.command("SET", f"Evermind~fence:acme:{name}", fence, "EX", "86400")
            else:
                node.command("ZADD", "everlock~tokens", ahead, f"Evermind:acme:{name}")
    facts["released"].append(released("ahead"))
    facts["held"] = [*held, acquire("ahead and held")]
