"""Runs the tests side by side, each in a terminal of its own. The script `run` starts it."""

import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import frozen
import languages
import tours
from terminal import Terminal

TESTS = {test.__name__: test for test in [*languages.TESTS, *tours.TESTS]}


def in_a_terminal(test: Callable[[Terminal], None]) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="everlock-examples-") as folder,
        closing(Terminal(Path(folder))) as terminal,
    ):
        test(terminal)


def passes(name: str, test: Callable[[], None]) -> bool:
    began = time.monotonic()
    try:
        test()
    except Exception:
        print(f"FAILED {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok: {name} ({time.monotonic() - began:.0f} s)\n", end="", flush=True)
    return True


def main() -> None:
    began, names = time.monotonic(), sys.argv[1:] or list(TESTS)
    if unknown := set(names) - TESTS.keys():
        sys.exit(f"{', '.join(sorted(unknown))}: no such test. Use any of these: {' '.join(TESTS)}")
    results = [passes("each change has an upgrade step", frozen.each_change_has_an_upgrade_step)]
    # Most tests wait for servers.
    with ThreadPoolExecutor(len(names)) as pool:
        results += pool.map(lambda name: passes(name, partial(in_a_terminal, TESTS[name])), names)
    if all(results) and not sys.argv[1:]:
        results.append(passes("each block is used as listed", frozen.each_block_is_used_as_listed))
    print(f"{results.count(True)} passed, {results.count(False)} failed in {time.monotonic() - began:.0f}s")
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
