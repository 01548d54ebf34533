"""A client for everlock's HTTP API, with the standard library only. docs/reference/writing-a-client.md explains it."""

import http.client
import json
import math
import os
import re
import sys
import threading
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

Json = dict[str, Any]

# All times are in seconds.
LONGEST_WAIT = 25.0  # of one request, since load balancers end longer ones
PAUSE = 0.25  # before a request is repeated
LONGEST_RETRY = 1.5  # before a renewal is repeated
RELEASE_WITHIN = 5.0
UNDO_WITHIN = 1.0  # for the release after an acquire that has failed


class LockError(Exception):
    """A request has failed. `code` is that of the API, `no_response` or `lost`."""

    def __init__(self, code: str, message: str, status: int = 0, step: str | None = None) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.step = step
        # The request may have been executed, and may succeed if it is repeated.
        self.is_unclear = code in {"no_response", "too_many_requests", "request_timeout"} or status >= 500


def now() -> float:
    """A monotonic clock. On Linux, it also runs while the machine is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if sys.platform == "linux" else time.monotonic()


def millis(seconds: float) -> int:
    return max(int(seconds * 1000), 0)


def renew_within(answer: Json) -> float:
    """The longest time between the starts of two renewals. A server with a short pause limits it."""
    stated = answer.get("renewWithin")
    return max(stated / 1000, 0.1) if isinstance(stated, int) and stated > 0 else math.inf


class Lock:
    """One acquisition. Use `hold` to get one."""

    def __init__(self, url: str, key: str, lease: float, api_key: str | None) -> None:
        self.token = 0
        self._process = os.getpid()
        self._url = url.rstrip("/")
        self._lease = lease
        self._headers = {"Content-Type": "application/json"}
        if api_key:
            self._headers["Authorization"] = f"Bearer {api_key}"
        self._name: Json = {"key": key, "uuid": str(uuid.uuid4())}
        self._step: str | None = None
        self._receipt: str | None = None
        self._precedence: str | None = None
        self._valid_until = 0.0
        self._renew_within = math.inf
        self._validity = threading.Lock()
        self._is_done = threading.Event()

    def remaining(self) -> float:
        """The time for which the work may rely on the lock. Once it is 0, it stays 0."""
        if self._is_inherited():
            return 0.0
        with self._validity:
            return max(self._valid_until - now(), 0.0)

    def _is_inherited(self) -> bool:
        """Whether this is the child of a fork. The lock stays that of the parent."""
        return os.getpid() != self._process

    def _send(self, operation: str, fields: Json, timeout: float) -> tuple[Json, float]:
        """Sends one request. Returns the response, and the end of its validity."""
        body = json.dumps(self._name | fields).encode()
        request = urllib.request.Request(f"{self._url}/lock/{operation}", body, self._headers)
        sent = now()
        try:
            try:
                response = urllib.request.urlopen(request, timeout=timeout)
            except urllib.error.HTTPError as refusal:
                response = refusal
            with response:
                answer = json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise LockError("no_response", str(error)) from error
        outcome = {"acquire": "acquired", "extend": "extended", "release": "released"}[operation]
        if not isinstance(answer, dict) or not (answer.get(outcome) is True or "code" in answer):
            raise LockError("no_response", "the response is not from everlock")
        if "code" in answer:
            self._precedence = answer.get("precedence", self._precedence)
            raise LockError(answer["code"], answer.get("message", ""), response.status, answer.get("step"))
        timing = re.search(r"everlock;dur=([\d.]+)", response.headers.get("Server-Timing", ""))
        took = min(float(timing[1]) / 1000 if timing else 0.0, now() - sent)
        return answer, sent + took + answer.get("validity", 0) / 1000

    def _acquire(self, wait: float) -> None:
        deadline, longest = now() + wait, LONGEST_WAIT
        while True:
            turn = min(max(deadline - now(), 0.0), longest)
            fields: Json = {"lease": millis(self._lease), "wait": millis(turn)}
            # These fields keep new readers out between two requests of one wait.
            if turn == longest:
                fields["keepPrecedence"] = True
            if self._precedence is not None:
                fields["precedence"] = self._precedence
            try:
                answer, self._valid_until = self._send("acquire", fields, turn + 10)
            except LockError as error:
                if str(error).startswith("invalid_request: wait ") and turn > PAUSE:
                    longest = turn / 2  # The proxy has a lower --max-wait.
                    continue
                if now() >= deadline or not (error.is_unclear or error.code == "contended"):
                    raise
                time.sleep(PAUSE)
            else:
                self.token, self._step = answer["fencingToken"], answer.get("step")
                self._receipt, self._renew_within = answer.get("receipt"), renew_within(answer)
                return

    def _renew(self) -> None:
        pause = min(self.remaining() / 3, self._renew_within)
        while not self._is_done.wait(pause) and (left := self.remaining()) > 0:
            before, began = self._valid_until, now()
            # A slow request stays open, while the next one may reach another proxy.
            request = threading.Thread(target=self._extend, args=(left,), daemon=True)
            request.start()
            request.join(min(left / 3, self._renew_within))
            if request.is_alive():
                due = now()
            elif self._valid_until > before:
                due = began + min((self._valid_until - began) / 3, self._renew_within)
            else:
                due = min(now() + min(self.remaining() / 4, LONGEST_RETRY), began + self._renew_within / 2)
            pause = max(due - now(), 0.01)

    def _extend(self, left: float) -> None:
        fields = {"lease": millis(self._lease), "validFor": millis(left), "step": self._step}
        if self._receipt is not None:
            fields["receipt"] = self._receipt
        try:
            answer, valid_until = self._send("extend", fields, left)
        except LockError as error:
            if error.code in {"not_held", "held_by_another", "revoked", "not_a_lock"}:
                with self._validity:
                    self._valid_until = 0.0
            return
        with self._validity:
            self._renew_within = renew_within(answer)
            # The work may have seen the end of the validity already.
            if now() < self._valid_until < valid_until:
                self._valid_until, self._step = valid_until, answer.get("step")

    def _release(self) -> None:
        deadline = now() + (RELEASE_WITHIN if self.token else UNDO_WITHIN)
        while (left := deadline - now()) > 0:
            try:
                step = self._send("release", {"step": self._step}, left)[0].get("step")
            except LockError as error:
                if error.is_unclear:
                    time.sleep(PAUSE)
                    continue
                step = error.step
            if step is None:
                return
            # A later step is ours, too, since no other acquisition has this uuid.
            self._step = step


@contextmanager
def hold(url: str, key: str, *, lease: float = 15, wait: float = 60, api_key: str | None = None) -> Iterator[Lock]:
    """Holds a lock while the block runs. Raises a LockError if it is not acquired, or is lost before the end."""
    lock = Lock(url, key, lease, api_key)
    renewals = threading.Thread(target=lock._renew, daemon=True)
    try:
        lock._acquire(wait)
        renewals.start()
        yield lock
        if lock.remaining() == 0 and not lock._is_inherited():
            raise LockError("lost", "the lock has ended before the work")
    finally:
        if not lock._is_inherited():
            lock._is_done.set()
            # A renewal in progress gets a moment to end. There is none if the acquire has failed.
            with suppress(RuntimeError):
                renewals.join(0.5)
            with lock._validity:
                lock._valid_until = 0.0
            # An acquire that has failed may have been granted, too.
            lock._release()
