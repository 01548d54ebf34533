"""The locks that go through the faults, behind one interface, with the settings of docs/redis.md."""

import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from plain_lock import PlainClient
from setups import Node

import everlock


class Hold(Protocol):
    def is_valid(self) -> bool:
        """Whether the holder may still work, as far as it knows. This asks no server."""

    def release(self) -> bool:
        """Returns False if the lock has ended before."""


class Client(Protocol):
    def try_lock(self, name: str) -> Hold | None:
        """Tries once. The result is renewed until its release."""


class EverlockHold:
    def __init__(self, held: everlock.Held) -> None:
        self._held = held

    def is_valid(self) -> bool:
        return self._held.valid

    def release(self) -> bool:
        was_valid = self.is_valid()
        try:
            self._held.release()
        except everlock.LockLost:
            return False
        return was_valid


class EverlockClient:
    def __init__(self, urls: list[str], lease: float) -> None:
        self._client, self._lease = everlock.Client(urls), lease

    def try_lock(self, name: str) -> Hold | None:
        try:
            return EverlockHold(self._client.lock(name, lease=self._lease, wait=0).hold())
        except (everlock.Contended, everlock.Unavailable):
            return None


@dataclass(frozen=True)
class Contender:
    title: str
    nodes: int = 1
    is_everlock: bool = True
    # Replaces the recommended value of `?init=`.
    init: str | None = None

    def set_up(self, program: str, nodes: list[Node], lease: float) -> Callable[[], Client]:
        """Prepares the nodes, and returns a function that makes clients."""
        if not self.is_everlock:
            return lambda: PlainClient(nodes[0], lease)
        if len(nodes) == 1:
            init = self.init or ("300s" if nodes[0].sentinels else "30s")
            urls, flags = [f"{nodes[0].url}?init={init}"], []
        else:
            urls, flags = [node.url for node in nodes], ["--max-lease=1m"]
        # With `?init=`, this skips the first pause of a new server.
        command = [program, "cluster", "init", "--wait=30s", *flags, *(f"--node={url}" for url in urls)]
        if (done := subprocess.run(command, capture_output=True, text=True)).returncode:
            raise RuntimeError(f"cluster init has failed: {done.stderr}")
        return lambda: EverlockClient(urls, lease)


CONTENDERS = {
    "plain": Contender("plain lock", is_everlock=False),
    "one": Contender("everlock, one server"),
    "three": Contender("everlock, three servers", nodes=3),
    "unsafe": Contender("everlock, `?init=test`", init="test"),
}
