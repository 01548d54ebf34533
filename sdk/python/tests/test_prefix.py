"""The client's `prefix`, and the variable that it does not follow."""

import ast
import asyncio
import json
import re

import pytest

from everlock import Client
from servers import ROOT, Server

TABLE = json.loads((ROOT / "testing/scenarios/prefixes.json").read_text())
# A byte order mark alone is no blank prefix: locks may exist under it.
REFUSED = [*TABLE["refused"], {"prefix": "\ufeff", "cause": "begins or ends with white space"}]


def client_of(nodes: list[Server], prefix: str | None) -> Client:
    return Client([node.url for node in nodes], node_timeout=10, prefix=prefix)


def quoted_in(error: BaseException) -> list[str]:
    literals = re.finditer(r"""(["'])(\\.|[^\\])*?\1""", str(error))
    return [ast.literal_eval(literal[0]) for literal in literals]


def test_the_prefix_goes_before_each_name(nodes: list[Server], rival: Client, name: str) -> None:
    client = Client([node.url for node in nodes], node_timeout=10, prefix=name, on_event=(events := []).append)
    lock = client.lock("a", also=["b"], lease=300)
    with rival.lock(f"{name}-other"), lock as held:
        assert set(held.tokens) == {"a", "b"} and events[0].name == "a"
        assert {it.name for it in rival.list(f"{name}:")} == {f"{name}:a", f"{name}:b"}
        assert {it.name for it in client.list()} == {"a", "b"}
        assert [it.name for it in asyncio.run(client.list_async("b"))] == ["b"]
        assert lock.locked() and client.status("a").holders and asyncio.run(client.status_async("b")).holders
        assert client.revoke("a") and asyncio.run(client.revoke_async("b"))
    with pytest.raises(ValueError, match="name"):
        client.lock("")


@pytest.mark.parametrize("row", TABLE["accepted"], ids=ascii)
def test_an_accepted_prefix_is_used_as_it_is(nodes: list[Server], rival: Client, row: dict[str, str]) -> None:
    with client_of(nodes, row["prefix"]).lock("accepted"):
        assert rival.lock(row["before_names"] + "accepted").locked()


@pytest.mark.parametrize("row", REFUSED, ids=ascii)
def test_a_prefix_with_a_flaw_is_refused_with_a_way_to_keep_its_locks(nodes: list[Server], row: dict[str, str]) -> None:
    with pytest.raises(ValueError, match=row["cause"]):
        Client("memory://", prefix=row["prefix"])
    with pytest.raises(ValueError, match=rf"{row['cause']}\. To keep .* stop all .* leases have ended") as refusal:
        client_of(nodes, row["prefix"])
    shown, empty, start = quoted_in(refusal.value)
    assert shown == row["prefix"] and str(refusal.value).isprintable()
    with client_of(nodes, empty).lock(start + "job"):
        assert any(node.redis.exists(f"Evermind:anonymous:{row['prefix']}:job") for node in nodes)


def test_the_variable_needs_an_explicit_prefix(
    nodes: list[Server], rival: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("EVERLOCK_PREFIX", "staging")
    with pytest.raises(ValueError, match=r"EVERLOCK_PREFIX is set.* To keep .* stop all .* leases") as refusal:
        client_of(nodes, None)
    for prefix, key in zip(quoted_in(refusal.value), [name, f"staging:{name}"], strict=True):
        with client_of(nodes, prefix).lock(name):
            assert rival.lock(key).locked()
    for client in (Client("memory://"), Client.memory()):
        with client.lock(name) as held:
            assert held.valid

    monkeypatch.setenv("EVERLOCK_PREFIX", " \r")
    with client_of(nodes, None).lock(name):
        assert rival.lock(name).locked()


def test_the_error_does_not_advise_a_prefix_that_would_be_refused(
    nodes: list[Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("EVERLOCK_PREFIX", "staging # old")
    with pytest.raises(ValueError, match="correct the variable, which has a comment") as refusal:
        client_of(nodes, None)
    assert quoted_in(refusal.value) == [""]
