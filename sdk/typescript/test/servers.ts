// Real servers for the tests, on free ports: the proxy, with nodes in its memory or over redis-servers.
// They are killed when the test process ends.

import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { existsSync, statSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

// Long enough for a busy machine. Only a failing test waits this long.
export const SOON = 20_000;

const ROOT = fileURLToPath(new URL("../../../../", import.meta.url));
const NODES = 5;

const children = new Set<ChildProcess>();
process.on("exit", () => {
  for (const child of children) {
    child.kill("SIGKILL");
  }
});
for (const signal of ["SIGHUP", "SIGINT", "SIGTERM"]) {
  process.once(signal, () => process.exit(1));
}

export interface Server {
  readonly url: string;
  // The URLs of the nodes, unless they are in the proxy's memory.
  readonly nodes: string[];
  stop(): Promise<void>;
}

export interface Freezable extends Server {
  // Suspends the proxy, or lets it go on. A suspended proxy accepts connections, and answers nothing.
  freeze(isFrozen: boolean): void;
}

// The newest build of a program, such as `everlock` or `examples/hold`.
export function built(name: string): string {
  const target = process.env["CARGO_TARGET_DIR"] ?? join(ROOT, "target");
  const paths = ["debug", "release"].map((profile) => join(target, profile, name)).filter((path) => existsSync(path));
  const [newest] = paths.sort((one, other) => statSync(other).mtimeMs - statSync(one).mtimeMs);
  if (newest === undefined) {
    throw new Error(`${name} is missing in ${target}: run cargo build --workspace --all-features --bins --examples`);
  }
  return newest;
}

// A proxy with nodes in its memory.
export async function devProxy(...flags: string[]): Promise<Server> {
  return proxy(["--dev", ...flags]);
}

export interface Cluster extends Server {
  // Suspends this many nodes.
  pause(nodes: number): void;
  resume(): void;
}

// A proxy over five redis-servers.
export async function clusterProxy(...proxyFlags: string[]): Promise<Cluster> {
  return proxyOver(NODES, built("everlock"), proxyFlags);
}

// This build of the proxy, over this many redis-servers.
export async function proxyOver(servers: number, program: string, proxyFlags: string[] = [], initFlags: string[] = []): Promise<Cluster> {
  const ports = await freePorts(servers);
  const nodes = ports.map(redis);
  const urls = ports.map((port) => `redis://127.0.0.1:${port}`);
  const flags = urls.flatMap((url) => ["--node", url]);
  const init = spawnSync(program, ["cluster", "init", "--new", "--wait", "20s", ...initFlags, ...flags], { encoding: "utf8" });
  if (init.status !== 0) {
    throw new Error(`cluster init failed: ${init.stdout}${init.stderr}`);
  }
  const served = await proxy([...flags, ...proxyFlags], program);
  return {
    url: served.url,
    nodes: urls,
    pause: (count) => nodes.slice(0, count).forEach((node) => node.kill("SIGSTOP")),
    resume: () => nodes.forEach((node) => node.kill("SIGCONT")),
    stop: async () => {
      await served.stop();
      await Promise.all(nodes.map((node) => end(node, "SIGKILL")));
    },
  };
}

// A proxy over one redis-server, which can be restarted without its data.
export async function singleProxy(
  maxLease: string,
  ...proxyFlags: string[]
): Promise<Freezable & { restart(): Promise<void> }> {
  const [port] = await freePorts(1);
  let node = redis(port!);
  const flags = ["--node", `redis://127.0.0.1:${port}`];
  const args = ["cluster", "init", "--new", "--wait", "20s", "--max-lease", maxLease, ...flags];
  const init = spawnSync(built("everlock"), args, { encoding: "utf8" });
  if (init.status !== 0) {
    throw new Error(`cluster init failed: ${init.stdout}${init.stderr}`);
  }
  const served = await proxy([...flags, ...proxyFlags]);
  return {
    url: served.url,
    nodes: served.nodes,
    freeze: served.freeze,
    restart: async () => {
      await end(node, "SIGKILL");
      node = redis(port!);
    },
    stop: async () => {
      await served.stop();
      await end(node, "SIGKILL");
    },
  };
}

// A proxy over one empty redis-server, which begins with a pause of 30 s.
export async function pausedProxy(): Promise<Server> {
  const [port] = await freePorts(1);
  const node = redis(port!);
  const served = await proxy(["--node", `redis://127.0.0.1:${port}?init=30s`], built("everlock"), "healthz");
  return {
    url: served.url,
    nodes: served.nodes,
    stop: async () => {
      await served.stop();
      await end(node, "SIGKILL");
    },
  };
}

// Another proxy over the nodes of a cluster.
export async function proxyBeside({ nodes }: Cluster, ...flags: string[]): Promise<Server> {
  return proxy([...nodes.flatMap((url) => ["--node", url]), ...flags]);
}

function redis(port: number): ChildProcess {
  // scripts/test finds servers that were left behind by the tag in their titles.
  const tag = `everlock-test-${process.env["TESTKIT_RUN"] ?? process.pid}`;
  const options = {
    bind: "127.0.0.1",
    port: String(port),
    dir: tmpdir(),
    save: "",
    appendonly: "no",
    "proc-title-template": `{title} {listen-addr} ${tag}`,
  };
  const args = Object.entries(options).flatMap(([name, value]) => [`--${name}`, value]);
  return child("redis-server", args);
}

// Another program can take a free port before the proxy does. The proxy then ends, and is started on another.
async function proxy(args: string[], program: string = built("everlock"), probe: string = "readyz", tries: number = 3): Promise<Freezable> {
  const [port] = await freePorts(1);
  const url = `http://127.0.0.1:${port}`;
  const process = child(program, ["serve", "--listen", `127.0.0.1:${port}`, ...args]);
  const deadline = Date.now() + SOON;
  for (;;) {
    const response = await fetch(`${url}/${probe}`).catch(() => undefined);
    if (response?.ok) {
      const freeze = (isFrozen: boolean): void => void process.kill(isFrozen ? "SIGSTOP" : "SIGCONT");
      const nodes = args.filter((_, index) => args[index - 1] === "--node");
      return { url, nodes, freeze, stop: () => end(process, "SIGTERM") };
    }
    if (process.exitCode !== null && tries > 1) {
      return proxy(args, program, probe, tries - 1);
    }
    if (Date.now() > deadline || process.exitCode !== null) {
      throw new Error(`the proxy is not ready (exit status ${process.exitCode}): ${await response?.text()}`);
    }
    await sleep(20);
  }
}

function child(command: string, args: string[]): ChildProcess {
  // The test runner waits until its pipes are closed, so the servers must not inherit them.
  const log = process.env["EVERLOCK_TEST_LOGS"] === undefined ? "ignore" : "inherit";
  const started = spawn(command, args, { stdio: ["ignore", "ignore", log] });
  children.add(started);
  return started;
}

async function end(process: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (process.exitCode === null && process.signalCode === null) {
    const ended = new Promise((resolve) => process.once("exit", resolve));
    process.kill(signal);
    await ended;
  }
  children.delete(process);
}

// Different free ports. They are below those that the system assigns, which the proxy of another test may get before
// Redis has started.
async function freePorts(count: number): Promise<number[]> {
  const ports = new Set<number>();
  while (ports.size < count) {
    const port = randomInt(20_000, 32_768);
    const server = createServer();
    const isUnused = await new Promise<boolean>((done) => {
      server.once("error", () => done(false)).listen(port, "127.0.0.1", () => server.close(() => done(true)));
    });
    if (isUnused) {
      ports.add(port);
    }
  }
  return [...ports];
}

// Waits for a condition.
export async function eventually(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = Date.now() + SOON;
  while (!(await condition())) {
    if (Date.now() > deadline) {
      throw new Error(`this did not happen: ${what}`);
    }
    await sleep(20);
  }
}

// Whether a lock is free. Acquires and releases it without this package.
export async function isFree(url: string, key: string): Promise<boolean> {
  const uuid = `probe-${Math.random()}`;
  const post = (verb: string): Promise<Response> =>
    fetch(`${url}/lock/${verb}`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ key, uuid, retryAttempts: 0, lease: 5_000 }),
    });
  const acquired = await post("acquire");
  if (acquired.status === 409) {
    return false;
  }
  if (acquired.status !== 200) {
    throw new Error(`probing ${key}: ${acquired.status} ${await acquired.text()}`);
  }
  await post("release");
  return true;
}
