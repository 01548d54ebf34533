"""A user's terminal: a folder, free ports in place of those of the pages, and a clean environment.

It builds on the reader of testing/docs/commands, which replaces the ports in each command, and ends all processes.
"""

import os
import re
import runpy
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

from frozen import ROOT, block

MANUAL = SimpleNamespace(**runpy.run_path(str(ROOT / "testing/docs/commands")))
PROGRAM = Path(os.environ["EVERLOCK"])
REDIS = "redis://127.0.0.1:6379"
PROXY = "http://127.0.0.1:8080"
# Nothing else of the caller's environment reaches an example.
INHERITED = ("JAVA_HOME", "PYTHONPATH", "PYTHONPYCACHEPREFIX", "TMPDIR")

# A command, and lines of its output. Numbers may differ, and `…` is any text.
Step = tuple[str, list[str]]


def with_more_fields(line: str) -> str:
    """Lets the JSON in a line of output have more fields than the page shows."""
    return re.sub("…+", "…", re.sub(r'(?<=[{,])(?=")|(?=})', "…", line.replace(",…}", "}")))


def steps(name: str, replaced: dict[str, str] | None = None) -> list[Step]:
    """The commands of a block."""
    found: list[Step] = MANUAL.commands(f"```console\n{block(name, replaced)}```")
    return [(command, [with_more_fields(line) for line in shown]) for command, shown in found]


class Terminal:
    def __init__(self, folder: Path) -> None:
        self.folder, self.reader = folder, MANUAL.Reader(folder, PROGRAM)
        (folder / "target/quick").mkdir(parents=True)
        for place in ("bin", "target/quick"):
            (folder / place / "everlock").symlink_to(PROGRAM)
        self.write(".curlrc", "silent\nshow-error\n")
        own = {name: self.reader.env[name] for name in ("PATH", "EVERLOCK_CLUSTER_PORT", "EVERLOCK_LISTEN")}
        own |= {"HOME": str(folder), "LANG": "C.UTF-8", "EVERLOCK_ADMIN_URL": self.local("http://127.0.0.1:9090")}
        self.reader.env = own | {name: os.environ[name] for name in INHERITED if name in os.environ}

    def local(self, text: str) -> str:
        return str(self.reader.local(text))

    def port(self, of_page: int) -> str:
        return str(self.reader.ports[str(of_page)])

    def export(self, **variables: str) -> None:
        self.reader.env |= {name: self.local(value) for name, value in variables.items()}

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(self.local(text))
        path.chmod(0o755 if text.startswith("#!") else 0o600)
        return path

    def follow(self, *names: str, replaced: dict[str, str] | None = None) -> None:
        """Types the commands of these blocks. Each must succeed, unless the page shows an error of everlock."""
        for name in names:
            for command, shown in steps(name, replaced):
                self.reader.run(command, shown)

    def run(self, script: str, *shown: str, code: int = 0) -> str:
        """Runs a script, which must print these lines. Returns its output."""
        process, log = self.reader.start(f"set -o pipefail\n{script}")
        with suppress(subprocess.TimeoutExpired):
            process.wait(2 * MANUAL.PATIENCE)
        output = str(log.read_text())
        assert process.returncode == code, f"{script}\nexit code {process.returncode}\n{output}"
        for line in shown:
            assert MANUAL.is_shown(line, output), f"{script}\nexpected: {line}\nthe output is: {output}"
        return output

    def start(self, command: str, once: str) -> subprocess.Popen[bytes]:
        """Leaves a command running, once it has printed this text."""
        self.reader.keep(command, lambda output: once in output)
        process: subprocess.Popen[bytes] = self.reader.running[-1]
        return process

    def until(self, command: str) -> None:
        deadline = time.monotonic() + MANUAL.PATIENCE
        while True:
            process, log = self.reader.start(command)
            if process.wait(MANUAL.PATIENCE) == 0:
                return
            assert time.monotonic() < deadline, f"this never succeeded: {command}\n{log.read_text()}"
            time.sleep(0.3)

    def redis(self, port: int = 6379, flags: str = "") -> subprocess.Popen[bytes]:
        """Starts a server, whose directory has the page's port as its name."""
        command = f"redis-server --bind 127.0.0.1 --port {port} --dir ./{port} --save '' {flags}"
        return self.start(f"mkdir -p ./{port}; exec {command}", "Ready to accept")

    def serve(self, command: str, port: int = 8080) -> subprocess.Popen[bytes]:
        """Leaves a proxy running, once it is ready."""
        self.reader.keep(command, lambda _: self.reader.responds(f"{port}/readyz"))
        process: subprocess.Popen[bytes] = self.reader.running[-1]
        return process

    def proxy(self, flags: str = "") -> None:
        """Starts a server and a proxy, which later commands use."""
        self.redis(7101)
        self.run("everlock cluster init --new --node redis://127.0.0.1:7101")
        self.serve(f"everlock serve --node redis://127.0.0.1:7101 --node-timeout 5s {flags}")
        self.export(EVERLOCK_ENDPOINT=PROXY)

    def postgres(self) -> None:
        """Starts PostgreSQL, which refuses to run as root."""
        programs = Path(shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))).parent
        (self.folder / "postgres").mkdir()
        launcher = ""
        if os.geteuid() == 0:
            self.folder.chmod(0o711)
            os.chown(self.folder / "postgres", 65534, -1)
            launcher = "setpriv --reuid=65534 --regid=65534 --clear-groups"
        self.run(f"{launcher} {programs}/initdb -D postgres -U postgres --auth=trust --no-sync --no-locale")
        self.start(f"exec {launcher} {programs}/postgres -D postgres -h 127.0.0.1 -p 9082 -k '' -F", "ready to accept")
        self.export(PGHOST="127.0.0.1", PGPORT=self.port(9082), PGUSER="postgres")

    def close(self) -> None:
        self.reader.close()


def stop(process: subprocess.Popen[bytes]) -> None:
    os.killpg(process.pid, signal.SIGTERM)
    process.wait(MANUAL.PATIENCE)
