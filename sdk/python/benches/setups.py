"""Real Redis servers, alone or with a replica under Sentinel. They end with the given stack."""

import random
import socket
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from waiting import PATIENCE, until

SERVICE = "locks"
SENTINELS = 3


class Route(NamedTuple):
    """How a client reaches a node."""

    url: str
    sentinels: tuple[tuple[str, int], ...] = ()


class Server:
    def __init__(self, stack: ExitStack, *settings: str, is_sentinel: bool = False) -> None:
        # With a loopback address of its own, no other program takes the port during a restart.
        self.host = "127." + ".".join(str(random.randint(1, 250)) for _ in range(3))
        with socket.create_server((self.host, 0)) as probe:
            self.port: int = probe.getsockname()[1]
        self.url = f"redis://{self.host}:{self.port}"
        self._stack = stack
        self._folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="everlock-faults-"))
        self._flags = ["--sentinel"] if is_sentinel else []
        self._redis: Any = stack.enter_context(
            redis.Redis(self.host, self.port, socket_timeout=PATIENCE, retry=Retry(NoBackoff(), 1))
        )
        announce = "sentinel announce-ip" if is_sentinel else "replica-announce-ip"
        common = [f"bind {self.host}", f"port {self.port}", f"{announce} {self.host}", "repl-diskless-sync no"]
        Path(self._folder, "redis.conf").write_text("\n".join([*common, 'save ""', *settings, ""]))
        self.start()

    def call(self, *command: object) -> Any:
        return self._redis.execute_command(*command)

    def start(self) -> None:
        command = ["redis-server", "redis.conf", *self._flags]
        self._process = subprocess.Popen(command, cwd=self._folder, stdout=subprocess.DEVNULL)
        self._stack.callback(self.kill)
        until(f"the start of {self.url}", lambda: self.call("PING"))

    def shut_down(self) -> None:
        self._process.terminate()
        self._process.wait(PATIENCE)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


class Node:
    """A primary. If it is replicated, clients find it through its Sentinels."""

    def __init__(self, stack: ExitStack, settings: tuple[str, ...], *, is_replicated: bool = False) -> None:
        self.primary = Server(stack, *settings)
        self.sentinels: list[Server] = []
        self.route = Route(self.primary.url)
        if is_replicated:
            self._replicate(stack)

    def _replicate(self, stack: ExitStack) -> None:
        address = f"{self.primary.host} {self.primary.port}"
        self.replica = Server(stack, f"replicaof {address}")
        # Sentinel learns of replicas at its start, and then only every ten seconds.
        until("the replica", lambda: self.replica.call("INFO", "replication")["master_link_status"] == "up")
        settings = [
            f"sentinel monitor {SERVICE} {address} {SENTINELS // 2 + 1}",
            f"sentinel down-after-milliseconds {SERVICE} 3000",
            f"sentinel failover-timeout {SERVICE} 4000",
        ]
        self.sentinels = [Server(stack, *settings, is_sentinel=True) for _ in range(SENTINELS)]
        self._await_sentinels("slaves", 1)
        self._await_sentinels("sentinels", SENTINELS)
        addresses = tuple((sentinel.host, sentinel.port) for sentinel in self.sentinels)
        hosts = ",".join(f"{host}:{port}" for host, port in addresses)
        self.route = Route(f"redis+sentinel://{hosts}/{SERVICE}", addresses)

    def await_promotion(self) -> None:
        self._await_sentinels("address", f"{self.replica.host}:{self.replica.port}")
        self.primary, self.replica = self.replica, self.primary

    def _await_sentinels(self, field: str, value: object) -> None:
        until(
            f"{field}={value} on all Sentinels",
            lambda: all(sentinel.call("INFO", "sentinel")["master0"][field] == value for sentinel in self.sentinels),
        )
