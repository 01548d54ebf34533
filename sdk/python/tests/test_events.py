"""The callback `on_event`, and its recipe for Prometheus."""

import asyncio
import re
import time
from collections.abc import Callable
from typing import Any

import pytest
from prometheus_client import REGISTRY, generate_latest

import everlock
from everlock import Client, Held, LockEvent
from servers import PATIENCE, ROOT, Server, output, until


def connect(nodes: list[Server], on_event: Callable[[LockEvent], object]) -> Client:
    return Client([node.url for node in nodes], node_timeout=10, on_event=on_event)


def kinds(events: list[LockEvent]) -> list[str]:
    return [event.kind for event in events]


def test_each_way_to_lock_reports_its_wait_and_its_hold(nodes: list[Server], name: str) -> None:
    client = connect(nodes, (events := []).append)
    lock = client.lock(name)

    async def in_a_task() -> None:
        async with lock:
            assert not await lock.acquire_async(blocking=False)

    with lock as held:
        assert not lock.acquire(timeout=0.2)
    held.release()
    assert not held.valid
    with lock.hold():
        assert client.once(name)(str)() is None
    asyncio.run(in_a_task())
    assert kinds(events) == ["acquired", "refused", "released"] * 3
    assert {event.name for event in events} == {name}
    assert 0.1 < events[1].duration < events[2].duration < PATIENCE


def test_a_hold_does_not_include_its_wait(nodes: list[Server], rival: Client, name: str) -> None:
    rival.lock(name, min_hold=0.5).hold().release()
    began = time.monotonic()
    connect(nodes, (events := []).append).lock(name).hold().release()
    assert events[0].duration + events[1].duration <= time.monotonic() - began


def test_an_outage_is_a_refusal() -> None:
    with Server() as server:
        client = Client(server.url, patience=0.1, on_event=(events := []).append)
    with pytest.raises(everlock.Unavailable):
        client.lock("a").acquire()
    assert kinds(events) == ["refused"]


def test_a_loss_is_reported_once(nodes: list[Server], rival: Client, name: str) -> None:
    client = connect(nodes, (events := []).append)
    holds: list[Held] = [client.semaphore(name, 5, lease=2, max_hold=0.01).hold() for _ in range(5)]
    until(lambda: not rival.status(name).holders)
    assert not holds[0].valid and holds[1].wait_lost() and asyncio.run(holds[2].wait_lost_async())
    assert kinds(events).count("lost") == 3
    with pytest.raises(everlock.LockLost):
        asyncio.run(holds.pop().release_async())
    for held in holds:
        with pytest.raises(everlock.LockLost):
            held.release()
    assert kinds(events) == ["acquired"] * 5 + ["lost"] * 5


def test_a_callback_that_is_slow_and_raises_ends_no_lock(
    nodes: list[Server], rival: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(event: LockEvent) -> None:
        time.sleep(7 if event.kind == "acquired" else 0)
        raise everlock.Contended("of the callback")

    with connect(nodes, fail).lock(name, lease=6) as held:
        assert held.valid and not rival.lock(name).acquire(blocking=False)
    assert sum("on_event has failed" in message for message in caplog.messages) == 2


def test_an_interruption_of_the_callback_leaves_no_lock(nodes: list[Server], rival: Client, name: str) -> None:
    def interrupt(_: LockEvent) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        connect(nodes, interrupt).lock(name, lease=300).acquire()
    until(lambda: not rival.lock(name).locked())


def test_a_callback_may_take_a_lock(nodes: list[Server], name: str) -> None:
    events: list[LockEvent] = []
    client = connect(nodes, lambda event: client.once(f"{name} {event.kind}")(events.append)(event))
    client.lock(name).hold().release()
    assert kinds(events) == ["acquired", "released"]


def test_the_child_of_a_fork_reports_no_loss_of_its_parent(nodes: list[Server]) -> None:
    code = """
        with everlock.Client("memory://", on_event=lambda it: print(it.kind, flush=True)).lock("a") as held:
            if os.fork() == 0:
                os._exit(held.valid)
            assert os.wait()[1] == 0
    """
    assert output(nodes, code) == ["acquired", "released"]


@pytest.mark.parametrize("callback", ["record", asyncio.sleep])
def test_the_callback_is_a_plain_function(callback: Any) -> None:
    with pytest.raises(TypeError, match="on_event"):
        Client("memory://", on_event=callback)


def test_the_recipe_counts_each_outcome_without_names(name: str) -> None:
    (recipe,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/reference/metrics.md").read_text(), re.DOTALL)
    with Server() as server:
        recipe = recipe.replace("redis://127.0.0.1:6379", server.url).replace("on_event=", "node_timeout=10, on_event=")
        exec(recipe, names := {})
        with (lock := names["locks"].lock(name)):
            assert not lock.acquire(blocking=False)
        with pytest.raises(everlock.LockLost), names["locks"].lock(name, lease=2, max_hold=0.01) as held:
            held.wait_lost()
        names["locks"].close()
    counts = {("wait", "acquired"): 2, ("wait", "refused"): 1, ("hold", "released"): 1, ("hold", "lost"): 1}
    for (subject, outcome), count in counts.items():
        assert REGISTRY.get_sample_value(f"lock_{subject}_seconds_count", {"outcome": outcome}) == count
    assert name not in generate_latest().decode()
