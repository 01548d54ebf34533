"""CPython's own tests of `threading.Lock`."""

import uuid

import pytest
from test import lock_tests


class TestLock(lock_tests.LockTests):
    # It calls a private method of CPython's lock. test_processes.py covers forks.
    test_at_fork_reinit = None

    @pytest.fixture(autouse=True)
    def _client(self, locks):
        self.locktype = lambda: locks.lock(str(uuid.uuid4()))
