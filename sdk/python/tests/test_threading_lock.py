"""CPython's own tests of `threading.Lock`."""

import glob
import importlib
import os
import uuid

import pytest
import test

# Many builds of Python have only the helpers of its tests. Debian's package then supplies the file.
test.__path__ += map(os.path.dirname, glob.glob("/usr/lib/python3*/test/lock_tests.py"))
lock_tests = importlib.import_module("test.lock_tests")


class TestLock(lock_tests.LockTests):
    # It calls a private method of CPython's lock. test_processes.py covers forks.
    test_at_fork_reinit = None

    @pytest.fixture(autouse=True)
    def _client(self, locks):
        self.locktype = lambda: locks.lock(str(uuid.uuid4()))
