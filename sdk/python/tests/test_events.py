"""The callback `on_event`, and its recipes for Prometheus and OpenTelemetry."""

import asyncio
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from prometheus_client import REGISTRY, generate_latest

import everlock
import readme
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
    assert [(event.kind, event.reason, event.holder, event.token) for event in events] == [
        ("refused", "unavailable", None, None)
    ]


def test_each_kind_has_its_fields_and_a_manual_lock_no_event(nodes: list[Server], name: str) -> None:
    client = connect(nodes, (events := []).append)
    client.manual.release(name, client.manual.acquire(name, lease=30).owner)
    with client.lock(name, note="web-1") as first:
        assert not client.lock(name).acquire(blocking=False)
    with pytest.raises(everlock.LockLost), client.lock(name, lease=2, max_hold=0.01) as second:
        second.wait_lost()
    assert [(event.kind, event.reason, event.holder, event.token) for event in events] == [
        ("acquired", None, None, first.token),
        ("refused", "contended", "web-1", None),
        ("released", None, None, first.token),
        ("acquired", None, None, second.token),
        ("lost", None, None, second.token),
    ]


def test_the_reason_tells_a_wrong_set_up_from_a_foreign_key() -> None:
    events: list[LockEvent] = []
    with Server() as server:
        for query in ("", "?init=test"):
            client = Client(server.url + query, global_prefix="", node_timeout=10, on_event=events.append)
            if query:
                client.status("a")
                server.redis.lpush("a", "item")
            with pytest.raises(everlock.EverlockError):
                client.lock("a", wait=0).hold()
            client.close()
    assert [event.reason for event in events] == ["configuration", "not_a_lock"]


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

    async def in_a_task() -> None:
        async with client.lock(f"{name} task", lease=6) as held:
            assert held.valid and not await rival.lock(f"{name} task").acquire_async(blocking=False)

    client = connect(nodes, fail)
    with ThreadPoolExecutor() as pool:
        task = pool.submit(asyncio.run, in_a_task())
        with client.lock(name, lease=6) as held:
            assert held.valid and not rival.lock(name).acquire(blocking=False)
        task.result()
    assert sum("on_event has failed" in message for message in caplog.messages) == 4


def test_an_interruption_of_the_callback_leaves_no_lock(nodes: list[Server], rival: Client, name: str) -> None:
    def interrupt(_: LockEvent) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        connect(nodes, interrupt).lock(name, lease=300, min_hold=300).acquire()
    until(lambda: not rival.lock(name).locked())
    assert not rival.status(name).finished, "no job has run"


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


def test_the_recipe_of_the_readme_makes_spans_below_that_of_the_caller() -> None:
    (provider := TracerProvider()).add_span_processor(SimpleSpanProcessor(exporter := InMemorySpanExporter()))
    trace.set_tracer_provider(provider)
    (recipe,) = readme.examples("Events")
    with Server() as server, trace.get_tracer("test").start_as_current_span("job") as caller:
        recipe = recipe.replace("redis://127.0.0.1:6379", server.url).replace("on_event=", "node_timeout=10, on_event=")
        exec(recipe, names := {})
        with (lock := names["traced"].lock("a", note="web-1")) as first:
            assert not lock.acquire(timeout=0.3)
        with pytest.raises(everlock.LockLost), names["traced"].lock("a", lease=2, max_hold=0.01) as second:
            second.wait_lost()
        server.close()
        with pytest.raises(everlock.Unavailable):
            lock.acquire(timeout=0.1)
        names["traced"].close()
        spans = exporter.get_finished_spans()
    assert [(span.name, span.status.is_ok, dict(span.attributes)) for span in spans] == [
        (title, is_ok, {"lock.name": "a", "lock.outcome": kind, **fields})
        for title, is_ok, kind, fields in [
            ("lock wait", True, "acquired", {"lock.token": first.token}),
            ("lock wait", True, "refused", {"lock.reason": "contended", "lock.holder": "web-1"}),
            ("lock hold", True, "released", {"lock.token": first.token}),
            ("lock wait", True, "acquired", {"lock.token": second.token}),
            ("lock hold", False, "lost", {"lock.token": second.token}),
            ("lock wait", False, "refused", {"lock.reason": "unavailable"}),
        ]
    ]
    assert {span.parent.span_id for span in spans} == {caller.get_span_context().span_id}
    assert 0.1 < (spans[2].end_time - spans[2].start_time) / 1e9 < PATIENCE
