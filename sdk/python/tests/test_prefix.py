"""The client's `prefix`, and the variable that it does not follow."""

import asyncio

import pytest

from everlock import Client
from servers import Server, output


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


def test_the_variable_causes_only_one_warning(nodes: list[Server], name: str) -> None:
    code = f"""
        import logging
        logging.basicConfig(stream=sys.stdout)
        os.environ["EVERLOCK_PREFIX"] = "staging"
        with locks.lock({name!r}):
            for prefix in ["", "staging", None, None]:
                client = everlock.Client({[node.url for node in nodes]}, node_timeout=10, prefix=prefix)
                print(client.lock({name!r}).locked())
    """
    words = [word for word in output(nodes, code) if word in ("True", "False", "EVERLOCK_PREFIX,")]
    assert words == ["True", "False", "EVERLOCK_PREFIX,", "True", "True"]
