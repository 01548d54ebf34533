"""Real servers and programs for the tests."""

import os
import random
import socket
import subprocess
import sys
import tempfile
import textwrap
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import redis

ROOT = Path(__file__).resolve().parents[3]
EVERLOCK = os.environ.get("EVERLOCK", str(ROOT / "target/debug/everlock"))
# Only a failing test waits this long.
PATIENCE = 60


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return result


def free_address():
    """With a loopback address of its own, no other program takes the port during a restart."""
    with socket.create_server((f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1", 0)) as server:
        return server.getsockname()


def listens(address):
    with socket.socket() as client:
        return client.connect_ex(address) == 0


@contextmanager
def running(*command, **options):
    with subprocess.Popen(list(map(str, command)), text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


class Server(ExitStack):
    def __init__(self, *options):
        super().__init__()
        self.address, self.options = free_address(), options
        self.url = "redis://{}:{}".format(*self.address)
        self.redis = redis.Redis(*self.address, socket_timeout=PATIENCE)
        self.start()

    def start(self):
        folder = self.enter_context(tempfile.TemporaryDirectory())
        title = "{title} everlock-test-" + os.environ.get("TESTKIT_RUN", "")
        options = ["--bind", self.address[0], "--port", self.address[1], "--save", "", "--proc-title-template", title]
        process = self.enter_context(
            running("redis-server", *options, *self.options, cwd=folder, stdout=subprocess.DEVNULL)
        )
        self.callback(process.kill)
        until(lambda: listens(self.address))


@contextmanager
def cluster(count: int = 3):
    with ExitStack() as stack:
        servers = [stack.enter_context(Server()) for _ in range(count)]
        subprocess.run(
            [EVERLOCK, "cluster", "init", "--new", "--wait=1m", *flags(servers)], check=True, stdout=subprocess.DEVNULL
        )
        yield servers


def flags(servers):
    return [f"--node={server.url}" for server in servers]


def source(servers, code):
    """A program with a client `locks`."""
    client = f"everlock.Client({[server.url for server in servers]}, node_timeout=10)"
    return f"import os, sys, time, everlock\nlocks = {client}\n{textwrap.dedent(code)}"


def program(servers, code):
    return running(sys.executable, "-u", "-c", source(servers, code), stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def output(servers, code):
    command = [sys.executable, "-c", source(servers, code)]
    return subprocess.run(command, text=True, stdout=subprocess.PIPE, timeout=5 * PATIENCE, check=True).stdout.split()
