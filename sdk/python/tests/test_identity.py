"""A client refuses to start if its surroundings suggest another identity or global prefix, and both ways out work."""

import os
import re
from contextlib import contextmanager

import pytest

from everlock import Client, ConfigurationError
from servers import EVERLOCK, Server, cluster, flags, free_address, program, running, until


def key_of(nodes: list[Server], name: str, query: str = "", **options: str) -> str:
    with Client([node.url + query for node in nodes], node_timeout=10, **options).lock(name):
        (key,) = {key for node in nodes for key in node.redis.keys(f"*{name}") if b"~" not in key}
    until(lambda: not any(node.redis.exists(key) for node in nodes))
    return key.decode()


def keys_by_advice(nodes: list[Server], name: str, error: BaseException) -> list[str]:
    advice = re.findall(r'`(\w+)="(\w*)"`', str(error))
    return [key_of(nodes, name, **{option: value}) for option, value in advice]


@pytest.mark.parametrize(
    ("variable", "value", "before_name"),
    [
        ("EVERLOCK_API_KEY", "s3cret", "Evermind:ID:"),
        ("EVERMIND_API_KEY", "s3cret", "Evermind:ID:"),
        ("EVERLOCK_GLOBAL_PREFIX", "App", "App:anonymous:"),
        ("EVERLOCK_GLOBAL_PREFIX", ":none", ""),
    ],
)
def test_a_variable_needs_an_explicit_choice(
    nodes: list[Server], monkeypatch: pytest.MonkeyPatch, variable: str, value: str, before_name: str
) -> None:
    monkeypatch.setenv(variable, value)
    with pytest.raises(ValueError, match=rf"{variable} is set.* To keep .* stop all .* leases") as refusal:
        key_of(nodes, "by-variable")
    assert "s3cret" not in str(refusal.value)
    keys = keys_by_advice(nodes, "by-variable", refusal.value)
    assert keys == ["Evermind:anonymous:by-variable", f"{before_name}by-variable"]


@contextmanager
def proxy_with_keys(nodes: list[Server]):
    listen = "--listen={}:{}".format(*free_address())
    env = {**os.environ, "EVERLOCK_API_KEY_SECRETS": "0123456789abcdef" * 2}
    with running(EVERLOCK, "serve", listen, "--auth=keys", *flags(nodes), env=env):
        until(lambda: all(node.redis.exists("Evermind~keys-required") for node in nodes))
        yield


def test_a_proxy_with_api_keys_calls_for_an_identity(caplog: pytest.LogCaptureFixture) -> None:
    with cluster() as nodes, proxy_with_keys(nodes):
        assert key_of(nodes, "order", "?identity=shop") == "Evermind:shop:order"
        with pytest.raises(ValueError, match="two identities"):
            key_of(nodes, "order", "?identity=shop", identity="other")
        with pytest.raises(ConfigurationError, match="requires API keys") as refusal:
            key_of(nodes, "order")
        for line in until(lambda: [text for text in caplog.messages if "requires API keys" in text]):
            assert "can't be used" in line and "is down" not in line
        assert keys_by_advice(nodes, "order", refusal.value) == ["Evermind:anonymous:order", "Evermind:ID:order"]


def test_a_client_that_has_started_goes_on_after_a_fork_and_after_close() -> None:
    code = """
        def work(name):
            with locks.lock(name):
                print(name)
        work("first")
        input()
        if os.fork() == 0:
            work("child")
            os._exit(0)
        os.wait()
        locks.close()
        work("closed")
    """
    with cluster() as nodes, program(nodes, code) as worker:
        assert worker.stdout.readline() == "first\n"
        with proxy_with_keys(nodes):
            assert worker.communicate("\n")[0].split() == ["child", "closed"]
