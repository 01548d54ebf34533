"""redis-py's lock, which is `SET NX PX`, with the renewals that a careful user adds."""

import threading
import time
from contextlib import suppress
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.exceptions import LockNotOwnedError
from redis.lock import Lock
from redis.retry import Retry
from setups import SERVICE, Route

# As in everlock.
RENEWALS_PER_LEASE = 3
RETRY_EVERY = 0.1
OUTAGES = (redis.ConnectionError, redis.TimeoutError)


class PlainHold:
    """It ends when Redis refuses a renewal, or one lease after the last successful request was sent."""

    def __init__(self, lock: Lock, lease: float, sent: float) -> None:
        self._lock, self._lease = lock, lease
        self._valid_until = sent + lease
        self._released = threading.Event()
        self._renewer = threading.Thread(target=self._renew, daemon=True)
        self._renewer.start()

    def is_valid(self) -> bool:
        return time.monotonic() < self._valid_until

    def release(self) -> bool:
        self._released.set()
        self._renewer.join()
        was_valid = self.is_valid()
        try:
            with suppress(*OUTAGES):
                self._lock.release()
        except LockNotOwnedError:
            return False
        return was_valid

    def _renew(self) -> None:
        delay = interval = self._lease / RENEWALS_PER_LEASE
        while not self._released.wait(delay) and self.is_valid():
            sent = time.monotonic()
            try:
                self._lock.reacquire()
            except LockNotOwnedError:
                self._valid_until = sent
            except OUTAGES:
                delay = RETRY_EVERY
            else:
                if self.is_valid():
                    self._valid_until, delay = sent + self._lease, interval


class PlainClient:
    def __init__(self, route: Route, lease: float) -> None:
        self._lease = lease
        # The default backoff would add up to a second to each outage.
        options: dict[str, Any] = {"socket_timeout": 1, "retry": Retry(NoBackoff(), 1)}
        if route.sentinels:
            self._redis = redis.Sentinel(route.sentinels, **options).master_for(SERVICE)
        else:
            self._redis = redis.Redis.from_url(route.url, **options)

    def try_lock(self, name: str) -> PlainHold | None:
        lock, sent = Lock(self._redis, name, timeout=self._lease, thread_local=False), time.monotonic()
        with suppress(*OUTAGES):
            if lock.acquire(blocking=False):
                return PlainHold(lock, self._lease, sent)
        return None
