"""The default lease follows the servers."""

import asyncio
from collections.abc import Iterator

import pytest

import everlock
from everlock import redis_py
from servers import Server, cluster


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with cluster(1) as servers:
        yield servers[0]


def assert_lease(server: Server, name: str, seconds: int) -> None:
    (key,) = server.redis.keys(f"*{name}")
    assert seconds - 4 < server.redis.pttl(key) / 1000 <= seconds


def test_one_primary_has_30_s(server: Server) -> None:
    with everlock.Client(server.url, node_timeout=10).lock("blocking"):
        assert_lease(server, "blocking", 30)

    async def hold() -> None:
        async with everlock.Client(server.url, node_timeout=10).lock("async"):
            assert_lease(server, "async", 30)

    asyncio.run(hold())


@pytest.mark.parametrize(("timeout", "lease"), [(None, 30), (600, 30), (20, 20)])
def test_a_lock_in_the_manner_of_redis_py_has_it_within_its_timeout(
    server: Server, timeout: int | None, lease: int
) -> None:
    locks = redis_py.Locks(everlock.Client(server.url, global_prefix="", node_timeout=10))
    with locks.lock("switched", timeout=timeout):
        assert_lease(server, "switched", lease)
