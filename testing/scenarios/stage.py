"""The servers of one situation, and the faults between them and the clients."""

import asyncio
import json
import os
import random
import signal
import socket
import time
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from contextlib import suppress
from pathlib import Path

EVERLOCK = os.environ["EVERLOCK"]
# Only a situation that fails waits this many seconds.
PATIENCE = 90


async def until(what, condition):
    end = time.monotonic() + PATIENCE
    while not await condition():
        assert time.monotonic() < end, f"never true: {what}"
        await asyncio.sleep(0.25)


async def run(*command, env=None):
    process = await asyncio.create_subprocess_exec(*map(str, command), stdout=PIPE, stderr=STDOUT, env=env)
    output = (await process.communicate())[0].decode()
    assert process.returncode == 0, output
    return output


class Address:
    """With a loopback address of its own, no other program takes the port during a restart."""

    def __init__(self, scheme, host=None, port=0):
        with socket.socket() as probe:
            probe.bind((host or f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1", port))
            self.host, self.port = probe.getsockname()
        self.scheme, self.address = scheme, f"{self.host}:{self.port}"
        self.url = f"{scheme}://{self.address}"

    async def listens(self):
        with socket.socket() as client:
            return client.connect_ex((self.host, self.port)) == 0

    async def exchange(self, text):
        reader, writer = await asyncio.open_connection(self.host, self.port)
        try:
            writer.write(text.encode())
            return (await reader.read()).decode()
        finally:
            writer.close()

    async def post(self, operation, key, **fields):
        body = json.dumps({"key": key, **fields})
        head = f"POST /lock/{operation} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
        return json.loads((await self.exchange(f"{head}\r\n\r\n{body}")).partition("\r\n\r\n")[2])

    async def take(self, key, uuid="rival", lease=300_000, **fields):
        answer = await self.post("acquire", key, uuid=uuid, lease=lease, wait=PATIENCE * 1000, **fields)
        assert answer["acquired"], answer

    async def free(self, key, uuid="rival", **fields):
        answer = await self.post("release", key, uuid=uuid, **fields)
        assert answer["released"], answer

    async def grants(self) -> bool:
        return (await self.post("acquire", "new", wait=0, lease=1000))["acquired"]

    async def until_status(self, key, field, value):
        async def has_value():
            return (await self.post("status", key)).get(field) == value

        await until(f"{field} is {value}", has_value)


class Server(Address):
    async def start(self, stage, *command):
        self.stage, self.command = stage, command
        self.process = await stage.spawn(*command, stdout=DEVNULL, stderr=DEVNULL)
        await until(f"{command[0]} listens", self.listens)
        return self

    async def kill(self):
        with suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()

    async def restart(self):
        await self.kill()
        await self.start(self.stage, *self.command)

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)


class Link(Address):
    """Passes bytes between a client and a server."""

    def __init__(self, server, host=None):
        # The certificate is for this address.
        super().__init__(server.scheme, "127.0.0.1" if server.scheme == "https" else host)
        self.server, self.ends, self.silent = server, [], set()
        self.is_down = self.fails_at_response = False
        self.renewals = 0

    async def serve(self, *near):
        self.ends.append(near[1])
        with suppress(OSError, asyncio.CancelledError):
            if not self.is_down:
                far = await asyncio.open_connection(self.server.host, self.server.port)
                self.ends.append(far[1])
                await asyncio.gather(self.copy(near[0], far[1], False), self.copy(far[0], near[1], True))
        if near[1] not in self.silent:
            near[1].close()

    async def copy(self, reader, writer, is_response):
        with suppress(OSError):
            while data := await reader.read(65536):
                self.renewals += data.count(b"POST /lock/extend")
                if is_response and self.fails_at_response:
                    self.fail()
                elif writer not in self.silent and not writer.is_closing():
                    writer.write(data)
        if writer not in self.silent:
            writer.close()

    def silence(self):
        """The open connections lose all further bytes, as after a NAT has forgotten them."""
        self.silent.update(self.ends)

    def disconnect(self):
        for end in self.ends:
            end.close()

    def fail(self):
        self.is_down, self.fails_at_response = True, False
        self.disconnect()


class HostName:
    """All of its servers must have one port."""

    def __init__(self, records: Path, server: Server) -> None:
        self.records, self.address = records, f"redis.test:{server.port}"
        self.lead_to(server)

    def lead_to(self, server: Server) -> None:
        (draft := self.records.with_suffix(".next")).write_text(f"0\n* {server.host}\n")
        draft.replace(self.records)


class Stage:
    def __init__(self, folder):
        self.folder, self.processes, self.listeners, self.environment = folder, [], [], dict(os.environ)
        self.node_timeout = "2s"
        # Only a situation sets these for its drivers.
        for name in ("IDENTITY", "API_KEY", "NAME_PREFIX"):
            self.environment.pop(name, None)

    async def spawn(self, *command, **options):
        options |= {"cwd": self.folder, "env": self.environment, "preexec_fn": os.setpgrp}
        self.processes.append(process := await asyncio.create_subprocess_exec(*map(str, command), **options))
        return process

    def close(self):
        for listener in self.listeners:
            listener.close()
        for process in self.processes:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    async def redis(self, *options, port=0):
        it, title = Server("redis", port=port), "{title} everlock-test-" + os.environ.get("TESTKIT_RUN", "")
        files = ["--save", "", "--dbfilename", f"{it.host}.rdb", "--repl-diskless-sync", "yes"]
        address = ["--bind", it.host, "--port", it.port, "--protected-mode", "no", "--proc-title-template", title]
        return await it.start(self, "redis-server", *address, *files, *options)

    async def cluster(self, count, max_lease="5m", has_replica=True):
        """Starts the nodes and a proxy. A single node gets a replica, which adds the stale time to its pause."""
        self.nodes = [await self.redis() for _ in range(count)]
        if count == 1 and has_replica:
            await self.redis("--replicaof", self.nodes[0].host, self.nodes[0].port)
        self.flags = [f"--node={node.url}" for node in self.nodes]
        await run(EVERLOCK, "cluster", "init", "--new", "--wait=1m", "--max-lease", max_lease, *self.flags)
        return await self.proxy()

    async def primary_with_short_pause(self, max_lease: str) -> Server:
        """Starts one node with `pause=5s` in its URL, and a proxy."""
        self.nodes = [node := await self.redis()]
        node.url += f"?init={max_lease}&pause=5s"
        self.flags = [f"--node={node.url}"]
        # That pause allows no longer timeout.
        self.node_timeout, self.environment["NODE_TIMEOUT"] = "500ms", "500"
        proxy = await self.proxy()
        await until("the first pause ends", proxy.grants)
        return proxy

    async def balancer(self, first: Server, second: Server) -> Server:
        """HAProxy with the configuration that users get."""
        it, file = Server("http"), Path(__file__).resolve().parents[2] / "deploy/haproxy.cfg"
        servers = {"BIND": it, "PROXY_1": first, "PROXY_2": second}
        variables = [f"EVERLOCK_{name}={server.address}" for name, server in servers.items()]
        return await it.start(self, "env", *variables, "haproxy", "-db", "-f", file)

    async def proxy(self, *options):
        it, timeout = Server("http"), f"--node-timeout={self.node_timeout}"
        await it.start(self, EVERLOCK, "serve", timeout, "--listen", it.address, *self.flags, *options)
        return it

    async def gateway(self, proxies, *rules, scheme="http"):
        """HAProxy, which sends each request to the next proxy."""
        it = Server(scheme)
        tls = await self.certificate() if scheme == "https" else ""
        lines = ["global", "maxconn 200", "listen locks", "mode http", f"bind {it.address} {tls}", "balance roundrobin"]
        lines += ["option abortonclose", *rules, *(f"server {one.address} {one.address}" for one in proxies), ""]
        (file := self.folder / f"{it.host}.cfg").write_text("\n".join(lines))
        return await it.start(self, "haproxy", "-db", "-f", file)

    async def certificate(self):
        """Makes one that the clients trust, and returns HAProxy's options for it."""
        pem, store = self.folder / "server.pem", self.folder / "trusted.p12"
        fields = ["-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:false"]
        files = ["-out", pem, "-keyout", f"{pem}.key"]
        await run("openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", *fields, *files)
        await run("keytool", "-importcert", "-noprompt", "-file", pem, "-keystore", store, "-storepass", "public")
        self.environment |= dict.fromkeys(["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "EVERLOCK_PROXY_CA"], str(pem))
        trust = "-Djavax.net.ssl.trustStore"
        self.environment["JDK_JAVA_OPTIONS"] = f"{trust}={store} {trust}Password=public"
        return f"ssl crt {pem} alpn h2,http/1.1"

    async def host_name(self, server: Server) -> HostName:
        """A name for this server. The programs that start from now on can resolve it."""
        source, library = Path(__file__).resolve().parents[1] / "kit/src/shim/dns.c", self.folder / "dns.so"
        await run("cc", "-shared", "-fPIC", "-o", library, source)
        name = HostName(self.folder / "records", server)
        self.environment |= {"LD_PRELOAD": str(library), "TESTKIT_DNS": str(name.records)}
        return name

    async def link(self, server, host=None):
        it = Link(server, host)
        self.listeners.append(await asyncio.start_server(it.serve, it.host, it.port))
        return it
