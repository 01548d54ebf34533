"""Runs the example of docs/reference/writing-a-client.md against a proxy. testing/docs/python-client starts it."""

import json
import os
import re
import signal
import subprocess
import sys
import time
import unittest
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import patch

from client import LockError, hold

DOCS = Path(__file__).parents[2] / "docs"
EVERLOCK = os.environ["EVERLOCK"]
# Only a failing test waits this long, in seconds. A lock with this lease is free in time only if it is released.
PATIENCE = 60


class ClientTest(unittest.TestCase):
    def setUp(self) -> None:
        self.serve()

    def serve(self, *flags: str) -> None:
        serve = [EVERLOCK, "serve", "--dev", "--listen", "127.0.0.1:0", *flags]
        self.proxy = subprocess.Popen(serve, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.addCleanup(self.proxy.communicate)
        self.addCleanup(self.proxy.kill)
        assert self.proxy.stdout is not None
        address = next(found[1] for line in self.proxy.stdout if (found := re.search(r"listen=(\S+)", line)))
        self.url = f"http://{address}"

    def everlock(self, *arguments: str) -> str:
        return subprocess.check_output([EVERLOCK, *arguments, "--base-url", self.url], text=True).strip()

    def until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.02)

    def lose_responses(self, operation: str, count: int) -> list[str]:
        """Lets the proxy execute this many requests, whose responses then get lost. Returns a record of them."""
        lost: list[str] = []
        urlopen = urllib.request.urlopen

        def lossy(request: urllib.request.Request, timeout: float) -> Any:
            response = urlopen(request, timeout=timeout)
            if request.full_url.endswith(operation) and len(lost) < count:
                response.close()
                lost.append(operation)
                raise ConnectionResetError
            return response

        patcher = patch("urllib.request.urlopen", lossy)
        patcher.start()
        self.addCleanup(patcher.stop)
        return lost

    def test_the_example_of_the_page_runs(self) -> None:
        [example] = re.findall(r"```python\n(.*?)```", (DOCS / "reference/writing-a-client.md").read_text(), re.DOTALL)
        program = example.replace("http://127.0.0.1:8080", self.url)
        output = subprocess.check_output([sys.executable, "-c", program], text=True)
        self.assertRegex(output, r"writing part 2 with token \d{16}")

    def test_holders_take_turns_with_rising_tokens(self) -> None:
        tokens: list[int] = []

        def work(_: int) -> None:
            with hold(self.url, "k", lease=PATIENCE) as lock:
                tokens.append(lock.token)
                time.sleep(0.02)
                self.assertEqual(tokens[-1], lock.token)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(12)))
        self.assertEqual(tokens, sorted(set(tokens)))

    def test_a_wait_can_be_longer_than_the_proxy_allows(self) -> None:
        self.serve("--max-wait", "1s")
        self.everlock("acquire", "k", "--lease", "2s", "--wait", "0s")
        with hold(self.url, "k", wait=PATIENCE) as lock:
            self.assertGreater(lock.remaining(), 0)

    def test_no_reader_overtakes_a_writer_between_its_requests(self) -> None:
        self.serve("--max-wait", "1s")
        self.everlock("acquire", "k", "--shared", "--uuid", "first", "--lease", "5m", "--wait", "0s")
        urlopen = urllib.request.urlopen
        codes: list[str | None] = []

        def read_after_refusal(request: urllib.request.Request, timeout: float) -> Any:
            try:
                return urlopen(request, timeout=timeout)
            except urllib.error.HTTPError as refusal:
                if refusal.code == 409 and not codes:
                    time.sleep(0.2)  # The proxy withdraws a request in the background.
                    body = b'{"key":"k","shared":true,"wait":0,"lease":100,"softFail":true}'
                    with urlopen(urllib.request.Request(request.full_url, body, request.headers)) as response:
                        codes.append(json.load(response).get("code"))
                    self.everlock("release", "k", "--shared", "--uuid", "first")
                raise

        with patch("urllib.request.urlopen", read_after_refusal), hold(self.url, "k", wait=PATIENCE):
            self.assertEqual(codes, ["contended"])

    def test_a_failed_acquire_does_not_wait_for_its_release(self) -> None:
        self.proxy.kill()
        self.proxy.wait()
        with patch("urllib.request.urlopen", wraps=urllib.request.urlopen) as requests:
            with self.assertRaisesRegex(LockError, "no_response"), hold(self.url, "k", wait=0):
                pass
            self.assertLessEqual(requests.call_count, 5)

    def test_a_lock_outlasts_its_lease_and_a_lost_renewal(self) -> None:
        lost = self.lose_responses("extend", 1)
        with hold(self.url, "k", lease=6):
            with self.assertRaisesRegex(LockError, "contended"), hold(self.url, "k", wait=9):
                pass
            self.assertEqual(lost, ["extend"])
        self.assertEqual(self.everlock("status", "k"), "free")

    def test_a_slow_renewal_counts(self) -> None:
        urlopen, delay = urllib.request.urlopen, 3.2

        def slow(request: urllib.request.Request, timeout: float) -> Any:
            if request.full_url.endswith("extend"):
                time.sleep(min(delay, timeout))
                if timeout < delay:
                    raise TimeoutError
            return urlopen(request, timeout=timeout)

        with patch("urllib.request.urlopen", slow), hold(self.url, "k", lease=9) as lock:
            time.sleep(9.5)
            self.assertGreater(lock.remaining(), 0)
        self.assertEqual(self.everlock("status", "k"), "free")

    def test_renewals_and_their_retries_follow_renew_within(self) -> None:
        load, lost = json.load, self.lose_responses("extend", 3)
        with patch("json.load", side_effect=lambda body: load(body) | {"renewWithin": 200}) as responses:
            with hold(self.url, "k", lease=5 * PATIENCE):
                self.until(lambda: responses.call_count > 3)
            self.assertEqual(len(lost), 3)

    def test_an_error_of_the_work_releases_the_lock(self) -> None:
        with self.assertRaises(KeyError), hold(self.url, "k", lease=PATIENCE):
            raise KeyError
        self.assertEqual(self.everlock("status", "k"), "free")

    def test_an_acquire_without_a_response_is_repeated_or_released(self) -> None:
        lost = self.lose_responses("acquire", 2)
        with self.assertRaisesRegex(LockError, "no_response"), hold(self.url, "k", lease=PATIENCE, wait=0):
            pass
        self.assertEqual(self.everlock("status", "k"), "free")
        with hold(self.url, "k", lease=5 * PATIENCE, wait=PATIENCE):
            self.assertEqual(len(lost), 2)

    def test_a_release_follows_the_step_of_a_renewal_without_a_response(self) -> None:
        lost = self.lose_responses("extend", 100)
        with hold(self.url, "k", lease=12):
            self.until(lambda: len(lost) > 0)
        self.assertEqual(self.everlock("status", "k"), "free")

    def test_a_forked_child_neither_has_nor_releases_the_lock(self) -> None:
        program = f"""
import os, subprocess, sys
from client import hold
with hold({self.url!r}, "k", lease={PATIENCE}) as lock:
    if os.fork() == 0:
        sys.exit(lock.remaining() > 0)
    print(os.wait()[1], flush=True)
    subprocess.run([{EVERLOCK!r}, "status", "k", "--json", "--base-url", {self.url!r}])
"""
        code, status = subprocess.check_output([sys.executable, "-c", program], text=True).splitlines()
        self.assertIn('"locked":true', status)
        self.assertEqual(code, "0")
        self.assertEqual(self.everlock("status", "k"), "free")

    def test_a_revoked_lock_is_lost_and_released(self) -> None:
        with self.assertRaisesRegex(LockError, "lost"), hold(self.url, "k", lease=9) as lock:
            self.everlock("revoke", "k")
            self.until(lambda: lock.remaining() == 0)
            self.assertIn("revoked", self.everlock("status", "k"))
        self.assertEqual(self.everlock("status", "k"), "free")

    def test_the_validity_ends_while_the_proxy_hangs(self) -> None:
        with self.assertRaisesRegex(LockError, "lost"), hold(self.url, "k", lease=2) as lock:
            self.proxy.send_signal(signal.SIGSTOP)
            self.until(lambda: lock.remaining() == 0)
            self.proxy.send_signal(signal.SIGCONT)


if __name__ == "__main__":
    unittest.main()
