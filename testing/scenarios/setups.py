"""Takes each set-up of docs/concepts/guarantees.md through its typical fault, with the times of the page.

Each client holds a lock with its default lease. A rival on another proxy asks for these locks, and for a new one,
about every second.
"""

import asyncio
import re
import time
from asyncio import sleep
from collections.abc import AsyncIterator
from functools import partial
from types import SimpleNamespace

from clients import ALL
from manual import block, table
from stage import EVERLOCK, HostName, Server, Stage, run, until

# The rival may get a new lock this much later than the pause alone explains.
MARGIN = 6


def seconds(cell):
    return int(found[1]) if (found := re.search(r"(\d+) s", cell)) else 0


async def ask(server, command):
    return await run("redis-cli", "-u", server.url, *command.split())


async def until_info(server, text):
    async def has_text():
        return text in await ask(server, "INFO")

    await until(text, has_text)


async def primary_and_replica(stage):
    primary = await stage.redis()
    replica = await stage.redis("--replicaof", primary.host, primary.port)
    await until_info(replica, "master_link_status:up")
    return primary, replica


# Each set-up yields the addresses for the holders and the rival. It then injects its fault, yields when a primary
# takes writes again, and ends the fault.


async def three_servers(stage, _):
    servers = {name: await stage.redis() for name in "ABC"}
    yield servers, servers
    await servers["A"].kill()
    yield
    await sleep(15)
    await servers["A"].restart()
    await sleep(15)
    await servers["B"].kill()


async def one_server(stage, outage):
    server = await stage.redis()
    yield {"HOST": server}, {"HOST": server}
    await server.kill()
    await sleep(outage)
    await server.restart()
    yield


async def sentinel(stage, _, down_after=30):
    primary, sentinels = await stage.redis(), {name: Server("redis") for name in ("S1", "S2", "S3")}
    replica = await stage.redis()
    await ask(replica, f"CONFIG SET replica-announce-ip {replica.host}")
    await ask(replica, f"REPLICAOF {primary.host} {primary.port}")
    await until_info(replica, "master_link_status:up")
    for name, it in sentinels.items():
        # With only two candidates, the Sentinels' election can't end in a tie.
        wait = 1000 * (down_after + 10 * (name == "S3"))
        settings = [f"monitor NAME {primary.host} {primary.port} 2", f"down-after-milliseconds NAME {wait}"]
        (stage.folder / name).write_text("".join(f"sentinel {x}\n" for x in [*settings, f"announce-ip {it.host}"]))
        await it.start(stage, "redis-server", name, "--sentinel", "--bind", it.host, "--port", it.port)
    for it in sentinels.values():
        await until_info(it, "slaves=1,sentinels=3")
    yield sentinels, sentinels
    await primary.kill()
    await until_info(replica, "role:master")
    yield


async def fenced_failover(stage, outage):
    primary, replica = await primary_and_replica(stage)
    address = await stage.link(primary)
    yield {"HOST": address}, {"HOST": address}
    await primary.kill()
    await sleep(outage)
    await ask(replica, "REPLICAOF NO ONE")
    address.server = replica
    yield


async def managed(stage: Stage) -> tuple[Server, Server, HostName]:
    """A primary behind a host name, and its replica."""
    primary = await stage.redis()
    replica = await stage.redis(port=primary.port)
    await ask(replica, f"CONFIG SET replica-announce-ip {replica.host}")
    await ask(replica, f"REPLICAOF {primary.host} {primary.port}")
    await until_info(replica, "master_link_status:up")
    return primary, replica, await stage.host_name(primary)


async def planned_failover(stage: Stage, _: int) -> AsyncIterator[object]:
    primary, replica, name = await managed(stage)
    yield {"HOST": name}, {"HOST": name}
    await ask(primary, "FAILOVER")
    await until_info(replica, "role:master")
    name.lead_to(replica)
    await sleep(1)
    yield


async def demotion(stage: Stage, _: int) -> AsyncIterator[object]:
    primary, replica, name = await managed(stage)
    yield {"HOST": name}, {"HOST": name}
    await ask(replica, "REPLICAOF NO ONE")
    await ask(primary, "SET lost write")
    await ask(primary, f"REPLICAOF {replica.host} {replica.port}")
    await until_info(primary, "master_link_status:up")
    name.lead_to(replica)
    yield


async def restart_beside_a_replica(stage: Stage, outage: int) -> AsyncIterator[object]:
    primary, _, name = await managed(stage)
    yield {"HOST": name}, {"HOST": name}
    await primary.kill()
    await sleep(outage)
    await primary.restart()
    yield


async def stale_address(stage, stale):
    """The old primary keeps running, and the holders' connections to it stay open. A link stands in for DNS."""
    primary, replica = await primary_and_replica(stage)
    of_holders = await stage.link(primary)
    of_rival = await stage.link(primary, of_holders.host)
    # The page's pause is that behind a host name. Behind an IP address, it is 30 s shorter.
    name = await stage.host_name(of_holders)
    yield {"HOST": name}, {"HOST": SimpleNamespace(address=f"redis.test:{of_rival.port}")}
    await ask(replica, "REPLICAOF NO ONE")
    of_rival.server = replica
    of_rival.disconnect()
    yield
    await sleep(stale)
    of_holders.server = replica


async def proxy_at(stage, url, servers):
    url = re.sub(r"\b(HOST|[ABC]|S\d)\b", lambda name: servers[name[0]].address, url)
    stage.nodes = [SimpleNamespace(url=it) for it in re.split(",(?=redis:)", url)]
    stage.flags = [f"--node={url}"]
    # With `init` in the URL, this only skips the first pause.
    await run(EVERLOCK, "cluster", "init", "--new", "--wait=1m", *stage.flags, env=stage.environment)
    return await stage.proxy()


async def gets(rival, key):
    return (await rival.post("acquire", key, wait=0, lease=500))["acquired"]


async def meet_fault(row, setup, stage):
    stage.node_timeout, stage.environment["NODE_TIMEOUT"] = "300ms", "300"
    steps, pause = setup(stage, seconds(row["typical fault"])), seconds(row["new locks"])
    lease = int(found[1]) if (found := re.search(r"init=(\d+)s", row["URL"])) else 10
    of_holders, of_rival = await anext(steps)
    rival = await proxy_at(stage, row["URL"], of_rival)
    await stage.start(await proxy_at(stage, row["URL"], of_holders))
    await stage.each(lambda client: client.gets("held", wait=10))
    # The worst time for a fault is just before the libraries renew.
    await sleep(lease / 3 - 1)
    answer = await rival.post("acquire", "before", wait=0, lease=500)
    assert answer["acquired"], answer
    began = time.monotonic()
    await anext(steps)
    back, rest, grants = time.monotonic(), asyncio.ensure_future(anext(steps, None)), []

    async def keeps_rival_out(client):
        assert not await gets(rival, client.key), "the rival has the lock"

    async def contend(end):
        while time.monotonic() - back < end:
            grants.append((await gets(rival, f"new-{len(grants)}"), time.monotonic() - back))
            await stage.each(keeps_rival_out)
            await sleep(1)

    async def has_ended(client):
        # The command has ended its work by itself.
        if not client.name.startswith("command"):
            client.send("release")
        await client.expect("lost")

    if row["running jobs"] == "keep their locks":
        await contend(max(pause, 35) + MARGIN + 5)
        await stage.each(lambda client: client.release())
    else:
        await contend(pause - 10)
        # The last leases from the old primary end just before the pause does.
        await until("the pause ends", rival.grants)
        grants.append((True, time.monotonic() - back))
        await stage.each(has_ended)
    await rest
    first = next(at for is_granted, at in grants if is_granted)
    print(f"{row['URL']}: an outage of {back - began:.1f} s, and new locks {first:.1f} s later")
    assert pause - 1 <= first <= pause + MARGIN, f"new locks after {first:.1f} s"
    assert all(is_granted for is_granted, at in grants if at >= first or not pause), grants
    await stage.each(lambda client: rival.take(client.key, lease=1000))


async def removal_leaves_only_other_keys(stage):
    proxy = await stage.cluster(1)
    server = stage.nodes[0]
    await ask(server, "MSET Everminds 1 everlock:cache 2")
    await proxy.take('it\'s a "job"', minHold=3_600_000)
    await proxy.take("permit", permits=3)
    await proxy.take("reader", shared=True)
    await proxy.post("revoke", "reader")
    await proxy.kill()
    await run("sh", "-ec", block("start/install.md", "unlink").replace("127.0.0.1:6379", server.address))
    assert sorted((await run("redis-cli", "-u", server.url, "--scan")).split()) == ["Everminds", "everlock:cache"]


ROWS = table("concepts/guarantees.md", "What each set-up survives")
MANAGED = [planned_failover, demotion, restart_beside_a_replica, stale_address]
SETUPS = [three_servers, one_server, sentinel, fenced_failover, *MANAGED]
# The section on Sentinel in start/choosing-a-setup.md also has these settings.
QUICK = {name: cell.replace("60", "30").replace("62", "32") for name, cell in ROWS[2].items()}
SITUATIONS = [
    *((it.__name__.replace("_", " "), ALL, partial(meet_fault, row, it)) for row, it in zip(ROWS, SETUPS, strict=True)),
    ("a quick sentinel", ALL, partial(meet_fault, QUICK, partial(sentinel, down_after=5))),
    ("removal", {"command"}, removal_leaves_only_other_keys),
]
