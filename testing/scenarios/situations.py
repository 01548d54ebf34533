"""The contract in README.md. Times are in seconds. The longest situations come first."""

import asyncio
import json
import secrets
import time
from asyncio import sleep
from collections import deque
from functools import partial

from clients import ALL, ON_NODES, OVER_HTTP, WITH_BACKLOG, WITH_PATIENCE, WITH_SHEDLOCK, WITH_TIME_LIMIT, Client
from stage import EVERLOCK, Server, Stage, run, until

SITUATIONS = []


def situation(clients, **variants):
    """Each variant is an argument of the situation."""

    def add(play):
        title = play.__name__.replace("_", " ")
        plays = {f"{title}: {name}": partial(play, variant=value) for name, value in variants.items()}
        SITUATIONS.extend((name, clients, one) for name, one in (plays or {title: play}).items())

    return add


async def keeps_readers_out(proxy, key, seconds):
    """Readers that come later wait all the time, and get in as soon as the writer leaves a gap."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        answer = await proxy.post("acquire", key, shared=True, wait=2000, lease=1000)
        assert answer.get("code") == "contended", f"a later reader has overtaken the writer: {answer}"


async def begin_pause(stage, proxy):
    async def is_paused():
        return "new locks are paused" in str(await proxy.post("acquire", "probe", wait=0, lease=100))

    await asyncio.gather(*(node.kill() for node in stage.nodes))
    await asyncio.gather(*(node.restart() for node in stage.nodes))
    await until("the pause begins", is_paused)


def kinds_in_a_busy_application(client):
    return ["async", "lease"] if client.name == "rust" else ["plain"]


@situation(WITH_BACKLOG)
async def a_busy_application_keeps_its_locks(stage):
    await outlast_a_backlog(stage, nodes=1)


@situation({"rust"})
async def a_busy_application_keeps_its_locks_on_three_servers(stage):
    await outlast_a_backlog(stage, nodes=3)


async def outlast_a_backlog(stage, nodes):
    await stage.start(proxy := await stage.cluster(nodes))

    async def rival(key: str) -> None:
        answer = await proxy.post("acquire", key, wait=60_000, retryDelay=3000)
        assert answer.get("code") == "contended", f"the rival was not refused: {answer}"

    async def play(client):
        kinds = kinds_in_a_busy_application(client)
        keys = {f"{client.key}-{kind}-{number}": kind for kind in kinds for number in range(10)}
        for key, kind in keys.items():
            await client.gets("held", key=key, lease=10, kind=kind)
        await asyncio.gather(client.works_with_backlog(60), *map(rival, keys))
        for _ in keys:
            await client.release()

    await stage.each(play)


@situation(OVER_HTTP)
async def a_gateway_times_out(stage):
    proxy = await stage.cluster(1)
    spare = await stage.link(proxy)
    await stage.start(await stage.gateway([proxy], "timeout server 5s"), spare)

    async def play(client):
        await proxy.take(client.key, shared=True)
        client.ask()
        await sleep(12)
        # In all, longer than an endless wait bears silence.
        await keeps_readers_out(proxy, client.key, 28)
        await proxy.free(client.key, shared=True)
        await client.passes()

    await stage.each(play)
    assert not spare.ends, "a client has taken the proxy for dead"


@situation(OVER_HTTP)
async def renewals_follow_the_limit_of_the_last_success(stage):
    """Without `renewWithin`, the first renewal of this lease would come after a minute or more."""
    await stage.start(proxy := await stage.primary_with_short_pause("300s"), linked=True)

    async def answering(status, **body):
        content = f"content-type application/json string '{json.dumps(body)}'"
        return await stage.gateway([], f"http-request return status {status} {content} hdr Retry-After 60")

    throttling = await answering(429, extended=False, code="too_many_requests", message="later")
    (silent := await stage.gateway([])).freeze()
    too_short = await answering(200, extended=True, validity=297_000, renewWithin=1)
    unlimited = await answering(200, extended=True, validity=297_000)

    async def play(client):
        link = client.link

        async def renews_on(server, count):
            link.server, link.renewals, began = server, 0, time.monotonic()
            link.disconnect()
            while link.renewals < count:
                assert time.monotonic() < began + 19, f"only {link.renewals} of {count} renewals have begun"
                await sleep(0.1)
            return time.monotonic() - began

        async def is_quiet():
            link.renewals = 0
            await sleep(2.5)
            return link.renewals == 0

        await client.gets("held", lease=300)
        await renews_on(proxy, 2)
        await renews_on(throttling, 3)
        await renews_on(silent, 3)
        await renews_on(too_short, 2)
        assert await renews_on(too_short, 20) > 0.35, "the client renews in a busy loop"
        await renews_on(unlimited, 1)
        await until("the client returns to its normal interval", is_quiet)
        await renews_on(proxy, 0)
        await client.release()

    await stage.each(play)


async def rival_gets(proxy: Server, key: str, kind: str = "plain", wait: float = 0) -> bool:
    """The rival asks for all that a holder of this kind excludes."""
    fields = {"permits": 2, "take": 2} if kind == "permit" else {}
    return (await proxy.post("acquire", key, wait=round(wait * 1000), lease=1000, **fields))["acquired"]


async def is_refused_until(proxy: Server, key: str, end: float) -> None:
    """A grant counts if it has arrived before the end, on the monotonic clock."""
    while time.monotonic() < end:
        assert not await rival_gets(proxy, key) or time.monotonic() >= end, f"{key} has a second holder"
        await sleep(0.25)


async def unsteady_proxies(stage: Stage) -> Server:
    """Three nodes, of which one is dead, and a gateway that sends each request to another proxy."""
    gateway = await stage.gateway([await stage.cluster(3), await stage.proxy()])
    await stage.start(gateway)
    await stage.nodes[0].kill()
    return gateway


@situation(WITH_TIME_LIMIT)
async def progress_moves_the_time_limit(stage: Stage) -> None:
    proxy, limit = await unsteady_proxies(stage), 5

    async def play(client: Client) -> None:
        await client.gets("held", time_limit=limit)
        end = time.monotonic() + 10 * limit
        rival = asyncio.create_task(rival_gets(proxy, client.key, wait=120))
        while time.monotonic() < end:
            assert await client.moves_limit(limit) <= limit
            await sleep(1)
            assert not rival.done(), "the rival's wait has ended"
        await client.release()
        assert await rival

    await stage.each(play)


# With the long lease, only the limit frees the lock in time. The short one needs renewals to reach it.
@situation(WITH_TIME_LIMIT, within_the_lease=(6, 300), beyond_the_lease=(14, 10))
async def work_hangs_until_its_time_limit(stage: Stage, variant: tuple[int, int]) -> None:
    proxy, (limit, lease) = await unsteady_proxies(stage), variant

    async def play(client: Client) -> None:
        for kind in ("plain", "read", "permit"):
            key = f"{client.key}-{kind}"
            # The wait does not count.
            await proxy.take(key)
            client.ask(key=key, kind=kind, lease=lease, time_limit=limit)
            await sleep(2)
            freed = time.monotonic()
            await proxy.free(key)
            await client.expect("held")
            held = time.monotonic()
            told = asyncio.create_task(client.hangs_until_its_limit())
            assert await rival_gets(proxy, key, kind, wait=60), "the lock has outlasted its limit"
            taken = time.monotonic()
            assert await told - freed > limit - 1, "the holder has lost its lock early"
            assert taken - freed > limit - 0.1, "the rival has got the lock before the limit"
            assert max(await told, taken) - held < limit + 4, "a lease has reached beyond the limit"
            client.send("limit 60000")
            await client.expect("lost")
            await client.ends_at_its_limit()

    await stage.each(play)


@situation(WITH_TIME_LIMIT)
async def a_stall_does_not_put_off_the_time_limit(stage: Stage) -> None:
    """The server executes the first renewal 8 s late, so that its lease ends 8 s after the limit."""
    await stage.start(proxy := await stage.cluster(1))
    limit, kinds, grants = 24, ("plain", "read", "permit"), {}

    async def begin(client: Client) -> None:
        asked = time.monotonic()
        for kind in kinds:
            await client.gets("held", key=f"{client.key}-{kind}", kind=kind, lease=limit, time_limit=limit)
        grants[client] = asked, time.monotonic()

    async def play(client: Client) -> None:
        asked, held = grants[client]

        async def rival(kind: str) -> float:
            assert await rival_gets(proxy, f"{client.key}-{kind}", kind, wait=60)
            return time.monotonic()

        told, *taken = await asyncio.gather(client.hangs_until_its_limit(), *map(rival, kinds))
        assert min(told, *taken) - asked > limit - 1, "the holder has lost its lock early"
        assert told - held < limit + 4, "the holder counts on its lock beyond the limit"
        assert max(taken) - held < limit + 4, "the late renewal has kept the lock"
        for _ in kinds:
            await client.ends_at_its_limit()

    # A client that has noticed the stall would send no renewal. So it begins just before the first one.
    await asyncio.gather(stage.each(begin), sleep(limit / 3 - 0.7))
    stage.nodes[0].freeze()
    await sleep(8.7)
    stage.nodes[0].thaw()
    await stage.each(play)


@situation(WITH_TIME_LIMIT)
async def a_time_limit_is_moved_in_the_restart_of_the_only_server(stage: Stage) -> None:
    """The acquire asks for the limit, and later renewals for the whole lease. Over HTTP, only these can show that the
    lease is above the maximum."""
    await stage.start(proxy := await stage.cluster(1, "20s"))

    async def begin(client: Client) -> None:
        await client.gets("held", lease=30 if client.name in OVER_HTTP else 20, time_limit=10)
        assert await client.moves_limit(19) > 10

    async def in_the_outage(client: Client) -> None:
        client.send("limit 40000")
        await client.expect("unavailable")

    async def play(client: Client) -> None:
        await is_refused_until(proxy, client.key, moved + 39)
        assert await client.hangs_until_its_limit() > moved + 39
        await client.ends_at_its_limit()

    await stage.each(begin)
    await stage.nodes[0].kill()
    moved = time.monotonic()
    await stage.each(in_the_outage)
    await after(2, stage.nodes[0].restart)
    await stage.each(play)


@situation(ALL)
async def the_default_lease_covers_a_restart_of_14_s(stage: Stage) -> None:
    """The server stops after each holder's first renewal, and returns empty."""
    await (await stage.cluster(1, "30s")).kill()
    stage.flags = [f"--node={stage.nodes[0].url}?init=30s"]
    await stage.start(await stage.proxy(), query="?init=30s")

    async def begin(client: Client) -> None:
        await client.gets("held")
        if client.name in WITH_SHEDLOCK:
            await client.gets("held", kind="job", key=f"job-of-{client.name}", lease=3600)

    async def end(client: Client) -> None:
        if client.name in WITH_SHEDLOCK:
            keys = await stage.nodes[0].exchange("KEYS *\r\nQUIT\r\n")
            assert f"Evermind:anonymous:job-of-{client.name}" in keys.split(), "the job has lost its lock"
            await client.release()
        await client.release()

    await stage.each(begin)
    await after(11, stage.nodes[0].kill)
    await after(14, stage.nodes[0].restart)
    # Each lease from before the outage is over by then.
    await sleep(17)
    await stage.each(end)


@situation(ALL, one=1, three=3)
async def a_wait_outlasts_the_pause(stage, variant):
    await stage.start(proxy := await stage.cluster(variant, "15s", has_replica=False))
    await begin_pause(stage, proxy)

    async def play(client):
        await client.gets("unavailable", wait=0)
        client.ask(wait=80)
        await client.passes()

    await stage.each(play)


@situation(WITH_BACKLOG)
async def a_busy_application_is_cut_off(stage):
    await stage.start(await stage.cluster(1), linked=True)

    async def play(client):
        kinds = kinds_in_a_busy_application(client)
        for kind in kinds:
            await client.gets("held", key=f"{client.key}-{kind}", lease=10, kind=kind)
        client.link.silence()
        client.link.is_down = True
        await client.works_with_backlog(10)
        # No server can tell the client. If it still relied on its lock, the result would be "done".
        for _ in kinds:
            client.send("release")
            await client.expect("lost")

    await stage.each(play)


@situation(ON_NODES | {"command-http"})
async def a_patient_job_starts_in_an_outage(stage):
    proxy = await stage.cluster(1, "5s", has_replica=False)
    await proxy.take("probe", lease=1000)
    await stage.nodes[0].kill()
    await stage.start(proxy, patience=80, query="?init=5s", is_warm=False)

    async def play(client):
        # In Java, only a wait outlasts an outage.
        client.ask(wait=0 if client.name in WITH_PATIENCE else 80, lease=5, min_hold=3600)
        await client.passes()
        await client.gets("busy", wait=0, lease=5)

    await asyncio.gather(stage.each(play), after(3, stage.nodes[0].restart))


async def after(seconds, action):
    await sleep(seconds)
    await action()


@situation(ALL)
async def a_holder_outlives_the_restart_of_its_only_server(stage):
    await stage.start(proxy := await stage.cluster(1, "20s"))
    await stage.each(lambda client: client.gets("held", lease=20))
    await begin_pause(stage, proxy)
    await sleep(24)

    async def play(client):
        await proxy.until_status(client.key, "locked", True)
        await client.release()

    await stage.each(play)


# The command has ended by then.
@situation(OVER_HTTP - {"command-http"})
async def an_outage_begins_between_a_grant_and_its_response(stage):
    await stage.start(proxy := await stage.cluster(1), linked=True)

    async def play(client):
        client.link.fails_at_response = True
        await client.gets("unavailable", wait=0, min_hold=3600)
        await proxy.until_status(client.key, "locked", True)
        await sleep(16)
        client.link.is_down = False
        await proxy.until_status(client.key, "locked", False)
        assert client.said(client.key, "ends within")

    await stage.each(play)


@situation(ALL)
async def a_connection_goes_silent(stage):
    proxy = await stage.cluster(1)
    await stage.start(await stage.gateway([proxy], scheme="https"), linked=True)

    async def play(client):
        await client.gets("held", lease=15)
        await sleep(6)
        client.link.silence()
        await sleep(16)
        await client.release()
        await client.gets("held", wait=0)

    await stage.each(play)


@situation(OVER_HTTP)
async def proxies_freeze(stage):
    proxies = await stage.cluster(1), await stage.proxy()
    await stage.start(*proxies)
    await stage.each(lambda client: client.gets("held", lease=12))
    proxies[0].freeze()
    await sleep(13)
    await stage.each(lambda client: client.release())
    proxies[1].freeze()
    await stage.each(ends_within_one_timeout)


async def ends_within_one_timeout(client):
    took = await client.gets("unavailable", wait=0.2)
    assert took < 15, f"{took:.1f} s are nearer to two timeouts"


@situation(OVER_HTTP)
async def the_only_proxy_freezes(stage):
    other, frozen = await stage.cluster(1), await stage.proxy()
    await stage.start(frozen)
    await stage.each(lambda client: client.gets("held", lease=5))
    frozen.freeze()

    async def play(client):
        await other.take(client.key)
        # The command has ended its work by itself.
        if client.name != "command-http":
            client.send("release")
        await client.expect("lost")
        await ends_within_one_timeout(client)

    await stage.each(play)


@situation(ALL)
async def a_waiter_keeps_its_turn_through_two_proxies_with_a_dead_node(stage):
    proxy = await stage.cluster(3)
    gateway = await stage.gateway([await stage.proxy("--max-wait=2s") for _ in range(2)])
    await stage.start(gateway)
    await stage.nodes[0].kill()

    async def play(client):
        for kind in ("plain", "fifo"):
            await proxy.take(client.key, kind, shared=True)
            client.ask(wait=80, kind=kind)
            await proxy.until_status(client.key, "writersWaiting", 1)
            later = asyncio.create_task(proxy.take(client.key, "later", shared=True, fifo=kind == "fifo"))
            await keeps_readers_out(gateway, client.key, 7)
            await proxy.free(client.key, kind, shared=True)
            await client.expect("held")
            assert not later.done()
            await client.release()
            await later
            await proxy.free(client.key, "later", shared=True)

        await proxy.take(client.key)
        # An earlier ticket must not be taken for that of the next request.
        await proxy.until_status(client.key, "queueLength", 0)
        client.ask(wait=80, kind="fifo")
        await proxy.until_status(client.key, "queueLength", 1)
        later = asyncio.create_task(proxy.take(client.key, "last", fifo=True))
        await sleep(5)
        await proxy.free(client.key)
        await client.passes()
        await later

    await stage.each(play)


@situation(ALL)
async def a_wait_lasts_to_its_end_and_through_the_restart_of_a_proxy(stage):
    proxy, own = await stage.cluster(1), await stage.proxy("--max-wait=2s")
    await stage.start(own)

    async def begin(client):
        await proxy.take(client.key, shared=True)
        await client.gets("busy", wait=0)
        assert await client.gets("busy", wait=5) > 4.9
        answer = await proxy.post("acquire", client.key, shared=True, wait=1500, lease=1000)
        assert answer["acquired"], "the writer has gone, and still keeps readers out"
        client.ask()

    await stage.each(begin)
    await after(2, own.kill)
    await after(3, own.restart)
    await stage.each(lambda client: proxy.free(client.key, shared=True))
    await stage.each(lambda client: client.passes())


@situation(OVER_HTTP)
async def a_gateway_refuses_requests_and_removes_headers(stage):
    proxy = await stage.cluster(1)
    await stage.start(await stage.gateway([proxy], "http-response del-header server-timing"), linked=True)
    errors = ["429", """429 content-type application/json string '{"code":"slow_down","message":"no"}'""", "502"]
    refusing = [await stage.gateway([], f"http-request return status {error}") for error in errors]

    async def play(client):
        await proxy.take(client.key)
        client.ask(wait=80, lease=5)
        for server in [*refusing, client.link.server]:
            client.link.server = server
            client.link.disconnect()
            await sleep(2.5)
        await sleep(7)
        await proxy.free(client.key)
        await client.expect("held")
        await sleep(5)
        await client.release()

    await stage.each(play)


# Each run of the command has new connections.
@situation(ALL - {"command", "command-http"}, resp3="", resp2="?protocol=resp2")
async def an_idle_connection_is_closed(stage, variant):
    await stage.start(await stage.cluster(1), linked=True, query=variant)

    async def play(client):
        for seconds in (1, 1, 8):
            await sleep(1.5)
            with client.frozen():
                await sleep(seconds)
                client.link.disconnect()
                client.ask(wait=0)
            await client.passes()

    await stage.each(play)


# Only these clients keep connections to the nodes, and check them in the background.
@situation(ON_NODES - {"command"})
async def a_heartbeat_times_out_while_its_client_is_frozen(stage):
    await stage.start(await stage.cluster(1), linked=True)

    async def play(client):
        await client.gets("held")
        await client.release()
        for _ in range(3):
            client.link.silence()
            await sleep(1.5)
            with client.frozen():
                await sleep(9)
                client.ask(wait=0)
            await client.passes()

    await stage.each(play)


@situation(OVER_HTTP)
async def a_grant_expires_while_its_client_is_frozen(stage):
    await stage.start(proxy := await stage.cluster(1), patience=60)

    async def play(client):
        await proxy.take(client.key)
        client.ask(wait=80, lease=4)
        await sleep(3)
        with client.frozen():
            await proxy.free(client.key)
            await proxy.until_status(client.key, "locked", True)
            await proxy.take(client.key, "next")
        await sleep(2)
        await proxy.free(client.key, "next")
        await client.passes()

    await stage.each(play)


@situation(ALL)
async def a_release_fails(stage):
    await stage.start(await stage.cluster(1), linked=True)

    async def play(client):
        await client.gets("held", lease=60)
        client.link.fail()
        await client.release()
        assert client.name == "rust" or client.said(client.key, "ends within") == 1

    await stage.each(play)


@situation(ALL)
async def the_maximum_lease_is_below_the_default(stage):
    await stage.start(await stage.cluster(1, "5s"))

    async def play(client):
        await client.gets("held")
        await sleep(6)
        await client.release()

    await stage.each(play)


@situation(WITH_PATIENCE)
async def a_short_patience_ends_a_wait_in_the_pause(stage):
    await stage.start(proxy := await stage.cluster(1), patience=3)
    await begin_pause(stage, proxy)

    async def play(client):
        for wait in (-1, 0):
            assert await client.gets("unavailable", wait=wait) > 2.9

    await stage.each(play)


# In Rust, that is an event for the observer.
@situation(ALL - {"rust"})
async def a_minimum_hold_is_lost(stage):
    await stage.start(proxy := await stage.cluster(1))
    await stage.each(lambda client: client.gets("held", lease=300, min_hold=3600))
    await begin_pause(stage, proxy)
    await sleep(4)

    async def play(client):
        await client.release()
        assert client.said("minimum hold is lost") == 1

    await stage.each(play)


# Guards of Rust and promises don't show their caller.
@situation(ALL - {"rust", "node", "typescript"})
async def a_holder_waits_for_itself(stage):
    await stage.start(await stage.cluster(1))

    async def play(client):
        await client.gets("held")
        await client.gets("busy", wait=3)
        await client.release()
        assert client.said(client.key, "for itself") == 1

    await stage.each(play)


@situation(ALL)
async def all_exclude_each_other_under_one_identity_and_prefix(stage):
    anonymous = await stage.cluster(1)
    (secret := stage.folder / "secret").write_text(secrets.token_hex(32))
    signing = f"--api-key-secret-file={secret}"
    issued = json.loads(await run(EVERLOCK, "keys", "issue", "--json", "--identity=acme", signing))
    stage.environment |= {"IDENTITY": "acme", "API_KEY": issued["apiKey"], "NAME_PREFIX": "staging"}
    await stage.start(await stage.proxy("--auth=keys", signing))
    # This is another lock, so it keeps no client out.
    await anonymous.take("staging:report")

    async def holds(holder, client):
        if client is holder:
            await client.gets("held", wait=5, lease=60)
            status = await run(EVERLOCK, "status", "staging:report", "--json", "--identity=acme", *stage.flags)
            assert json.loads(status)["locked"], "the client has locked another key"

    async def is_refused(holder, client):
        if client is not holder:
            await client.gets("busy", wait=0)

    for client in stage.clients:
        client.key = "report"
    for holder in stage.clients:
        await stage.each(partial(holds, holder))
        if holder not in stage.failures:
            await stage.each(partial(is_refused, holder))
            await holder.release()


async def outlives_a_short_pause(stage, entry, delay):
    """The server restarts `delay` after the grants. Its pause ends before a third of the lease is over."""
    is_over = asyncio.Event()

    def locks(client):
        kinds = ["plain", "read", "permit", *["job", "kept-alive-job"] * (client.name in WITH_SHEDLOCK)]
        # On a slow machine, only the long lease surely has no regular renewal in the pause.
        leases = [*((kind, 30) for kind in kinds), ("plain", 120)]
        return {f"{client.key}-{kind}-{lease}": (kind, lease) for kind, lease in leases}

    async def hold(client):
        for key, (kind, lease) in locks(client).items():
            await client.gets("held", lease=lease, kind=kind, key=key)

    async def rival(client):
        """Tries each lock in turn, until all have been busy after the pause."""
        tries = deque((key, kind) for key, (kind, _) in locks(client).items())

        async def all_are_busy():
            (key, kind), was_over = tries.popleft(), is_over.is_set()
            fields = {"permits": 2, "take": 2} if kind == "permit" else {}
            answer = await entry.post("acquire", key, wait=0, **fields)
            assert not answer["acquired"], f"{key} has a second holder"
            if not was_over or answer["code"] != "contended":
                tries.append((key, kind))
                await sleep(0.5)
            return not tries

        await until("the rival finds all locks busy", all_are_busy)

    async def restart():
        await stage.nodes[0].restart()
        await until("new locks are granted", entry.grants)
        # The holders renew their locks once more.
        await sleep(2)
        is_over.set()

    async def play(client):
        await rival(client)
        for key in reversed(locks(client)):
            await client.release()
            answer = await entry.post("acquire", key, wait=5000)
            assert answer["acquired"], f"{key} stays after its release: {answer}"
        assert not client.said("outlasted its lock")
        client.ask(wait=5)
        await client.passes()

    await stage.each(hold)
    await asyncio.gather(stage.each(play), after(delay, restart))


# Holders have only 3 s in the following situations. So they come last, when all other clients have started.
@situation(WITH_TIME_LIMIT, plain=0, with_a_minimum_hold=1)
async def a_time_limit_is_moved_closer_before_a_short_pause(stage: Stage, variant: int) -> None:
    """The server restarts after the new limit. With a minimum hold, a response shows only the requested lease."""
    await stage.start(proxy := await stage.primary_with_short_pause("120s"))
    ends = {}

    async def begin(client: Client) -> None:
        await client.gets("held", lease=30, min_hold=variant, time_limit=600)
        asked = time.monotonic()
        ends[client] = asked + await client.moves_limit(1)
        assert ends[client] > asked + 20, "the limit has taken back a validity"

    async def play(client: Client) -> None:
        await is_refused_until(proxy, client.key, ends[client])
        assert await client.hangs_until_its_limit() >= ends[client]
        assert await rival_gets(proxy, client.key, wait=10), "the renewals have lengthened the lease"
        await client.ends_at_its_limit()

    async def restart() -> None:
        await stage.nodes[0].restart()
        await until("new locks are granted", proxy.grants)
        assert all(time.monotonic() < end for end in ends.values()), "the pause has outlasted a validity"

    await stage.each(begin)
    await asyncio.gather(stage.each(play), after(4, restart))


@situation(ALL)
async def holders_outlive_a_short_pause_of_their_only_server(stage):
    await stage.start(proxy := await stage.primary_with_short_pause("120s"))
    await outlives_a_short_pause(stage, proxy, delay=0)


@situation(OVER_HTTP)
async def holders_outlive_a_short_pause_behind_the_load_balancer(stage):
    balancer = await stage.balancer(await stage.primary_with_short_pause("120s"), await stage.proxy())
    await stage.start(balancer)
    # The limit now comes from a renewal, and not from the grant.
    await outlives_a_short_pause(stage, balancer, delay=2)
