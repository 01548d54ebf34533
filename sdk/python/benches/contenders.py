"""The locks that go through the faults, behind one interface, with the settings of docs/start/choosing-a-setup.md."""

import logging
import subprocess
from dataclasses import dataclass
from typing import Protocol

from plain_lock import PlainClient
from setups import Route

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
        except everlock.Contended:
            return None
        except everlock.Unavailable as error:
            logging.getLogger("everlock.bench").info("%s", error)
            return None


@dataclass(frozen=True)
class Contender:
    title: str
    nodes: int = 1
    is_everlock: bool = True
    # The parameters of a single node's URL.
    query: str = ""
    # The seconds by which everlock's new locks may be back later than those of a plain lock.
    max_delay: int = 2

    @property
    def has_short_pause(self) -> bool:
        return "pause=" in self.query

    def set_up(self, program: str, routes: list[Route]) -> None:
        if not self.is_everlock:
            return
        flags = [] if self.query else ["--max-lease=1m"]
        # With `?init=`, this skips the first pause of a new server.
        command = [
            program,
            "cluster",
            "init",
            "--new",
            "--wait=30s",
            *flags,
            *(f"--node={url}" for url in self._urls(routes)),
        ]
        if (done := subprocess.run(command, capture_output=True, text=True)).returncode:
            raise RuntimeError(f"cluster init has failed: {done.stderr}")

    def connect(self, routes: list[Route], lease: float) -> Client:
        return EverlockClient(self._urls(routes), lease) if self.is_everlock else PlainClient(routes[0], lease)

    def _urls(self, routes: list[Route]) -> list[str]:
        return [route.url + self.query for route in routes]


CONTENDERS = {
    "plain": Contender("plain lock", is_everlock=False),
    "three": Contender("three servers", nodes=3),
    "one": Contender("one primary", query="?init=30s", max_delay=35),
    "pause": Contender("one primary, `pause=5s`", query="?init=30s&pause=5s", max_delay=6),
    "unsafe": Contender("one primary, `init=test`", query="?init=test"),
}
