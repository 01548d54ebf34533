"""Starts the drivers, and talks to them. README.md describes their lines."""

import asyncio
import os
import signal
import sys
import time
from asyncio.subprocess import PIPE
from contextlib import contextmanager
from pathlib import Path

from stage import PATIENCE

HERE = Path(__file__).resolve().parent
ON_NODES = {"rust", "python", "node", "java", "command"}
OVER_HTTP = {"command-http", "typescript", "java-http", "go"}
ALL = ON_NODES | OVER_HTTP
WITH_BACKLOG = {"rust", "python", "node", "typescript", "java", "java-http", "go"}
WITH_PATIENCE = {"rust", "python", "node", "command", "command-http"}
WITH_SHEDLOCK = {"java", "java-http"}
WITH_TIME_LIMIT = ALL - {"command", "command-http"}


def command(name, drivers):
    sdk = HERE.parents[1] / "sdk"
    classes = ":".join(f"{sdk}/java/target/{it}" for it in ("classes", "test-classes", "old/*"))
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classes]
    native = ["--enable-native-access=ALL-UNNAMED", f"-Deverlock.native-library={drivers}/libeverlock_java.so"]
    return {
        "rust": [drivers / "rust"],
        "python": ["env", f"PYTHONPATH={drivers}/python", sys.executable, "-u", HERE / "drivers/python.py"],
        "node": ["node", sdk / "typescript/scripts/driver.mjs", drivers / "node/dist/node/js/index.js"],
        "command": [HERE / "drivers/command"],
        "command-http": [HERE / "drivers/command"],
        "typescript": ["node", sdk / "typescript/scripts/driver.mjs", drivers / "typescript/index.js"],
        "java": [*java, *native, "everlock.Driver"],
        "java-http": [*java, "everlock.Driver"],
        "go": [drivers / "go"],
    }[name]


class Client:
    """Each has a lock of its own, so that all meet the same fault at once. Times are in seconds."""

    def __init__(self, name, stage):
        self.name, self.key, self.stage = name, f"lock-of-{name}", stage
        self.log = stage.folder / f"{name}.log"
        self.log.touch()

    async def start(self, drivers, urls, patience):
        with self.log.open("a") as log:
            arguments = [*command(self.name, drivers), patience * 1000, *urls]
            self.process = await self.stage.spawn(*arguments, stdin=PIPE, stdout=PIPE, stderr=log)
        self.asked = time.monotonic()
        await self.expect("ready")

    def send(self, line):
        self.asked = time.monotonic()
        self.process.stdin.write(f"{line}\n".encode())

    def ask(self, wait=-1, lease=0, min_hold=0, kind="plain", key=None, time_limit=None):
        times = (wait, lease, min_hold, *([time_limit] if time_limit else []))
        self.send(" ".join([key or self.key, kind, *(str(round(it * 1000)) for it in times)]))

    async def expect(self, word):
        """Returns the time since the last request."""
        self.answer = line = (await asyncio.wait_for(self.process.stdout.readline(), PATIENCE)).decode()
        took = time.monotonic() - self.asked
        with self.log.open("a") as log:
            log.write(line)
        assert line.split()[:1] == [word], f"expected {word}, but got {line!r} after {took:.1f} s"
        # The errors of Rust have no names, which may be personal data.
        if word in ("busy", "unavailable") and self.name != "rust":
            assert self.said(self.key), "the error does not name the lock"
        return took

    async def gets(self, word, **options):
        self.ask(**options)
        return await self.expect(word)

    async def release(self):
        self.send("release")
        await self.expect("done")

    async def passes(self):
        await self.expect("held")
        await self.release()

    async def works_with_backlog(self, seconds: int) -> None:
        self.send(f"backlog {seconds * 1000}")
        await self.expect("turns")
        turns = int(self.answer.split()[1])
        assert 0 < turns <= seconds / 0.5, f"each task had {turns} turns, so there was no backlog"

    async def moves_limit(self, seconds: float) -> float:
        """Returns the rest of the validity."""
        self.send(f"limit {round(seconds * 1000)}")
        await self.expect("moved")
        return int(self.answer.split()[1]) / 1000

    async def hangs_until_its_limit(self) -> float:
        """Returns when the work was told of the loss, on the monotonic clock."""
        self.send("hang")
        await self.expect("told")
        assert self.answer.split()[1] == "time_limit", f"the lock was lost for another reason: {self.answer}"
        return time.monotonic()

    async def ends_at_its_limit(self) -> None:
        self.send("release")
        await self.expect("lost")
        assert "time limit" in self.answer, f"the error does not name the time limit: {self.answer}"

    def said(self, *texts):
        """The number of its messages with all of these texts."""
        return sum(all(text in line for text in texts) for line in self.log.read_text().splitlines())

    @contextmanager
    def frozen(self):
        os.killpg(self.process.pid, signal.SIGSTOP)
        yield
        os.killpg(self.process.pid, signal.SIGCONT)
