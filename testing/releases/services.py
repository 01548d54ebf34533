"""Redis servers, proxies and a fake of Polar on free loopback ports, and the programs of releases."""

import json
import os
import re
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, BinaryIO

Json = dict[str, Any]

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
SECRET = "the signing secret of these tests"
ORGANISATION = "0e5d9f3c-6a4b-4c1e-8f57-2d9b3a6c7e10"
LICENCE: Json = {
    "key": "LICENCE-OF-A-RELEASE",
    "id": "0197c2f4-5b4e-7c3a-9d52-8f5a1c0b2d3e",
    "organization_id": ORGANISATION,
    "customer_id": "5d0c2f4e-8a17-4b39-9c6d-1e2f3a4b5c6d",
    "user_id": "77777777-7777-4777-8777-777777777777",
    "benefit_id": "7c1b4a52-9d3e-4f60-a1b2-c3d4e5f60718",
    "status": "granted",
    "expires_at": None,
    "limit_usage": None,
    "usage": 0,
}


def program_of(release: str) -> Path:
    """Returns the program at this path, or builds that of this commit."""
    if Path(release).is_file():
        return Path(release).resolve()
    git = ["git", "-C", str(ROOT)]
    commit = subprocess.check_output([*git, "rev-parse", f"{release}^{{commit}}"], text=True).strip()
    folder = TARGET / "releases" / commit
    folder.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output([*git, "archive", commit])
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    return build(folder, folder / "target")


def build(source: Path, target: Path) -> Path:
    """Builds the program in this folder."""
    command = ["cargo", "build", "--locked", "-p", "everlock-proxy", "--target-dir", str(target)]
    subprocess.run(command, cwd=source, check=True)
    return target / "debug" / "everlock"


def until(what: str, condition: Callable[[], object], seconds: float = 60) -> None:
    """Waits for a condition. A server that does not answer yet counts as false."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.02)
    raise TimeoutError(f"waited {seconds} s until {what}")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def expect(status: int, response: tuple[int, Json]) -> Json:
    if response[0] != status:
        raise AssertionError(f"expected status {status}: {response}")
    return response[1]


class Node:
    """A Redis server without persistence."""

    def __init__(self, folder: str) -> None:
        self.folder, self.port = folder, free_port()
        self.url = f"redis://127.0.0.1:{self.port}"
        self.start()

    def start(self) -> None:
        flags = ["--bind", "127.0.0.1", "--port", str(self.port), "--save", "", "--dir", self.folder]
        self.process = subprocess.Popen(["redis-server", *flags], stdout=subprocess.DEVNULL)
        until("the node answers", lambda: self.command("PING"))

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def command(self, *words: str | bytes) -> Any:
        parts = [word.encode() if isinstance(word, str) else word for word in words]
        request = b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
        with socket.create_connection(("127.0.0.1", self.port), timeout=10) as connection:
            connection.sendall(b"*%d\r\n%s" % (len(parts), request))
            with connection.makefile("rb") as stream:
                return read_reply(stream)

    def run_id(self) -> str:
        return str(re.findall(r"run_id:(\w+)", self.command("INFO", "server").decode())[0])


def read_reply(stream: BinaryIO) -> Any:
    line = stream.readline().rstrip(b"\r\n")
    kind, rest = line[:1], line[1:]
    if kind == b"+":
        return rest
    if kind == b":":
        return int(rest)
    if kind == b"$":
        return None if rest == b"-1" else stream.read(int(rest) + 2)[:-2]
    if kind == b"*":
        return [read_reply(stream) for _ in range(int(rest))]
    raise OSError(line.decode())


class Polar(ThreadingHTTPServer):
    """Knows one licence, and counts each event once."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), PolarRequest)
        self.url = f"http://127.0.0.1:{self.server_port}/v1"
        self.events: dict[str, int] = {}
        # If it is false, events are counted, but the response is an error.
        self.confirms = True
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def billed(self) -> int:
        return sum(list(self.events.values()))


class PolarRequest(BaseHTTPRequestHandler):
    server: Polar

    def do_GET(self) -> None:
        self.answer(200, LICENCE)

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        events = body.get("events", [])
        others = [at for at, it in enumerate(events) if it["customer_id"] != LICENCE["customer_id"]]
        if not events:
            self.answer(200, LICENCE)
        elif others:
            self.answer(422, {"detail": [{"loc": ["body", "events", at]} for at in others]})
        else:
            for event in events:
                self.server.events.setdefault(event["external_id"], event["metadata"]["attempts"])
            self.answer(200 if self.server.confirms else 500, {"inserted": len(events)})

    def answer(self, status: int, body: Json) -> None:
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, format: str, *args: Any) -> None:
        """Logs nothing."""


class Proxy:
    """A running `everlock serve` that takes API keys and licences."""

    def __init__(self, program: Path, world: "World") -> None:
        self.address = f"127.0.0.1:{free_port()}"
        flags = ["--listen", self.address, "--auth", "licence", "--log-level", "error"]
        flags += ["--polar-url", world.polar.url, "--polar-organization", ORGANISATION]
        environment = world.environment | {"EVERLOCK_POLAR_TOKEN": "token"}
        self.process = subprocess.Popen([program, "serve", *flags], env=environment)
        world.callback(self.stop)
        until("the proxy is ready", lambda: self.request("GET", "/readyz")[0] == 200)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def request(self, method: str, path: str, key: str = "", /, **body: Any) -> tuple[int, Json]:
        headers = {"content-type": "application/json"}
        headers |= {"authorization": f"Bearer {key}"} if key else {}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"http://{self.address}{path}", data, headers, method=method)
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.loads(response.read() or "{}")

    def lock(self, verb: str, api_key: str, body: Json) -> tuple[int, Json]:
        once = {"retryAttempts": 0} if verb == "acquire" else {}
        return self.request("POST", f"/lock/{verb}", api_key, **(once | body))


class World(ExitStack):
    """The nodes and Polar. All processes end with the `with` block."""

    def __init__(self, nodes: int) -> None:
        super().__init__()
        folder = self.enter_context(TemporaryDirectory())
        self.polar = Polar()
        self.nodes: list[Node] = []
        for _ in range(nodes):
            self.nodes.append(Node(folder))
            self.callback(self.nodes[-1].stop)
        self.environment = {
            "EVERLOCK_NODES": ",".join(node.url for node in self.nodes),
            "EVERLOCK_API_KEY_SECRETS": SECRET,
        }

    def run(self, program: Path, *args: str, check: bool = True) -> str:
        """Runs a command, and returns its output."""
        done = subprocess.run(
            [program, *args], env=self.environment, capture_output=True, text=True, timeout=60, check=False
        )
        if check and done.returncode != 0:
            raise RuntimeError(f"everlock {' '.join(args)}: {done.stdout}{done.stderr}")
        return (done.stdout + done.stderr).strip()

    def initialise(self, program: Path, max_lease: int) -> None:
        """Prepares the nodes without a pause. The releases before 0.10.0 have no flag for that."""
        new = ["--new"] if "--new" in self.run(program, "cluster", "init", "--help") else []
        self.run(program, "cluster", "init", *new, "--max-lease", f"{max_lease}ms")

    def has_format_1(self) -> bool:
        return bool(self.nodes[0].command("TYPE", "everlock~marker") == b"hash")

    def has_rebuilds(self) -> bool:
        """Whether the nodes have format 3 or a later one."""
        return not self.has_format_1() and int(self.nodes[0].command("GET", "everlock~marker").split()[0]) >= 3

    def has_reclaims(self) -> bool:
        return self.has_rebuilds() and bool(self.nodes[0].command("GET", "everlock~marker").startswith((b"4 ", b"5 ")))
