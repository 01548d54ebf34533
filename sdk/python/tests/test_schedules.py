"""The README's recipe for scheduled jobs, with each row of the guide's table, on real servers in scaled time."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

# Celery imports this class at its first use, which fails if several threads do that at once.
from celery import Celery  # noqa: F401

import everlock
import readme
from servers import ROOT, Server, until

PERIODS = {"a day": 86_400, "an hour": 3_600, "5 minutes": 300}
GUIDE = (ROOT / "docs/guides/recipes.md").read_text().split("\n## Scheduled jobs\n")[1].split("\n## ")[0]
ROWS = re.findall(r"\| (.+) \| `--min-hold (\w+) .*--patience (\w+)`", GUIDE)
UNITS = {"m": 60, "h": 3_600}
TIMES = {PERIODS[period]: tuple(int(it[:-1]) * UNITS[it[-1]] for it in times) for period, *times in ROWS}
(RECIPE,) = readme.examples("Scheduled jobs")
# Each row is scaled so that its minimum hold lasts this many seconds.
HOLD = 3


def worker(server, runs, min_hold):
    """The names that the recipe defines. It has a client of its own, and appends to `runs`."""
    code = re.sub(r"min_hold=\d+", f"min_hold={min_hold}", RECIPE).replace("redis://127.0.0.1:6379", server.url)
    # Celery would give all workers of this process the task of the first one.
    code = code.replace("@app.task\n", "").replace("patience=", "node_timeout=10, patience=")
    exec(code, names := {"everlock": everlock, "print": runs.append})
    jobs = names["jobs"]
    server.callback(jobs.close)
    # The first tokens of a new server are some seconds ahead of its clock, which prolongs a minimum hold by as much.
    with jobs.lock("start"):
        until(lambda: jobs.status("start").holders[0].held_for)
    return names


def test_the_example_has_the_times_of_an_hourly_job():
    assert tuple(int(re.search(rf"{name}=(\d+)", RECIPE)[1]) for name in ["min_hold", "patience"]) == TIMES[3_600]


@pytest.mark.parametrize("period", PERIODS.values())
def test_the_minimum_hold_covers_the_patience_and_a_minute_between_starts(period):
    min_hold, patience = TIMES[period]
    assert patience + 60 <= min_hold <= period / 2


def play(period):
    min_hold, patience = TIMES[period]
    scale, runs = HOLD / min_hold, []
    with Server() as server, ThreadPoolExecutor() as pool:
        late, *punctual = [worker(server, runs, HOLD) for _ in range(4)]

        def runs_of_a_period():
            runs.clear()
            list(pool.map(lambda names: names["report"](), punctual))
            return len(runs)

        def wait(seconds):
            # A longer wait would only make it easier for the next run.
            time.sleep(min(seconds * scale, 1.2 * HOLD))

        assert runs_of_a_period() == 1
        wait(period * 23 / 24)
        assert runs_of_a_period() == 1, "after a short day"
        wait(period / 2)
        assert runs_of_a_period() == 1, "after a start that was half a period late"
        late["report_again"]()
        assert len(runs) == 2, "on request"
        began = time.monotonic()
        assert runs_of_a_period() == 1, "just after a repeated run"
        time.sleep(max(0, began + patience * scale - time.monotonic()))
        late["report"]()
        assert len(runs) == 1, "with a worker that has needed all of its patience"


def test_each_period_has_one_run():
    with ThreadPoolExecutor() as pool:
        list(pool.map(play, PERIODS.values()))


@pytest.mark.parametrize("cause", ["request", "loss"])
def test_a_second_run_within_the_minimum_hold_needs_a_cause(cause):
    runs = []
    with Server() as server:
        first, second = (worker(server, runs, TIMES[3_600][0]) for _ in range(2))
        first["report"]()
        second["report"]()
        assert len(runs) == 1
        if cause == "request":
            second["jobs"].revoke("report")
            second["report_again"]()
        else:
            server.redis.flushall()
            second["report"]()
        assert len(runs) == 2


def test_a_failed_run_is_reported_and_sends_its_repetition() -> None:
    def fail() -> None:
        raise OSError

    with Server() as server:
        code = RECIPE.replace("redis://127.0.0.1:6379", server.url).replace("patience=", "node_timeout=10, patience=")
        exec(code, names := {"everlock": everlock, "__name__": "reports"})
        server.callback(names["jobs"].close)
        names["write_report"] = fail
        with names["app"], pytest.raises(OSError):
            names["report"]()
        (message,) = server.redis.lrange("celery", 0, -1)
        assert json.loads(message)["headers"]["task"] == "reports.report_again"
