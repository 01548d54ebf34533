"""Waits that end when the benchmark is stopped, so that each thread stops its own servers."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import suppress

import redis

# Only a failing run waits this long.
PATIENCE = 60
stopping = threading.Event()


def sleep(seconds: float) -> None:
    if stopping.wait(seconds):
        raise CancelledError


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with suppress(redis.ConnectionError):
            if condition():
                return
        sleep(0.2)
    raise TimeoutError(f"waited {PATIENCE} s for {what}")
