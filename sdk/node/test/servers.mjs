// Real servers for the tests, on free loopback ports. They and their files are removed when the test process ends.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

/** Long enough for a busy machine. Only a failing test waits this long. */
export const SOON = 60_000;

/** The program `everlock`. */
export const EVERLOCK = process.env.EVERLOCK ?? fileURLToPath(new URL("../../../target/debug/everlock", import.meta.url));

const children = new Set();
const root = mkdtempSync(join(tmpdir(), "everlock-node-"));
process.on("exit", () => {
  children.forEach((child) => child.kill("SIGKILL"));
  rmSync(root, { recursive: true, force: true, maxRetries: 3 });
});
for (const signal of ["SIGHUP", "SIGINT", "SIGTERM"]) {
  process.once(signal, () => process.exit(1));
}

/** A new, empty folder. */
export function folder() {
  return mkdtempSync(join(root, "f"));
}

/** Runs a program to its end, and returns its output. */
export async function run(program, ...args) {
  return (await promisify(execFile)(program, args.map(String), { timeout: SOON })).stdout;
}

/** Starts a program that ends with this process at the latest. */
export function start(program, args, options = {}) {
  // The test runner waits until its pipes are closed, so the program must not inherit them.
  const child = spawn(program, args.map(String), { stdio: "ignore", ...options });
  children.add(child);
  child.once("exit", () => children.delete(child));
  return child;
}

/** Waits for a condition, and returns its value. */
export async function eventually(what, condition, deadline = Date.now() + SOON) {
  const value = await condition();
  if (value) {
    return value;
  }
  if (Date.now() > deadline) {
    throw new Error(`this did not happen: ${what}`);
  }
  await sleep(20);
  return eventually(what, condition, deadline);
}

/** With a loopback address of its own, no other program takes the port, also during a restart. Only Linux has many. */
export async function freeAddress(host = process.platform === "linux" ? `127.${randomInt(1, 251)}.${randomInt(1, 251)}.1` : "127.0.0.1") {
  const server = createServer().listen(0, host);
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return { host, port };
}

/** A program that listens on a port. It does not keep this process alive. */
class Server {
  #command;
  #process;

  constructor(scheme, { host, port }, command) {
    Object.assign(this, { host, port, address: `${host}:${port}`, url: `${scheme}://${host}:${port}` });
    this.#command = command;
  }

  /** Starts it, also after `kill`. It then has no data. */
  async start() {
    const [program, ...args] = this.#command;
    this.#process = start(program, args, { cwd: folder() });
    this.#process.unref();
    await eventually(`${program} listens`, () => this.#listens());
    return this;
  }

  async kill() {
    if (children.has(this.#process)) {
      this.#process.ref();
      this.#process.kill("SIGKILL");
      await once(this.#process, "exit");
    }
  }

  async restart() {
    await this.kill();
    await this.start();
  }

  /** A frozen server accepts connections, and answers nothing. */
  freeze() {
    this.#process.kill("SIGSTOP");
  }

  thaw() {
    this.#process.kill("SIGCONT");
  }

  async #listens() {
    if (!children.has(this.#process)) {
      throw new Error(`this server has ended at its start: ${this.#command.join(" ")}`);
    }
    const socket = connect(this.port, this.host);
    return await once(socket, "connect").then(() => true, () => false).finally(() => socket.destroy());
  }
}

class Redis extends Server {
  /** Sends one command with redis-cli, and returns the reply as a text. Options of redis-cli may come first. */
  async command(...words) {
    return (await run("redis-cli", "-h", this.host, "-p", this.port, ...words)).trim();
  }
}

/** An empty redis-server with these further options. With `?init=test` after its `url`, a client can use it at once. */
export async function redis(...options) {
  return await redisAt(await freeAddress(), options);
}

/** A redis-server at this address. A file of settings must be given apart, since it comes first. */
export async function redisAt(address, options, file = undefined) {
  // scripts/test finds servers that were left behind by the tag in their titles.
  const title = `{title} {listen-addr} everlock-test-${process.env.TESTKIT_RUN ?? process.pid}`;
  const own = ["--bind", address.host, "--port", address.port, "--proc-title-template", title];
  const command = file === undefined ? [...own, "--save", "", ...options] : [file, ...own, ...options];
  return await new Redis("redis", address, ["redis-server", ...command]).start();
}

/** This many redis-servers, after `everlock cluster init` with these further flags. */
export async function nodes(count, ...flags) {
  const servers = await Promise.all(Array.from({ length: count }, () => redis()));
  await run(EVERLOCK, "cluster", "init", "--new", "--wait=1m", ...flags, ...servers.map(({ url }) => `--node=${url}`));
  return servers;
}

/** A proxy with these flags of `everlock serve`, once it is ready. */
export async function proxy(...flags) {
  const address = await freeAddress();
  const server = await new Server("http", address, [EVERLOCK, "serve", `--listen=${address.host}:${address.port}`, ...flags]).start();
  await eventually("the proxy is ready", async () => (await fetch(`${server.url}/readyz`)).ok);
  return server;
}

/** A self-signed certificate for this host, which is its own authority. */
export async function certificate(host) {
  const [certFile, keyFile] = [join(folder(), "cert.pem"), join(folder(), "key.pem")];
  const options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1 -subj /CN=redis -addext basicConstraints=CA:FALSE";
  await run("openssl", ...options.split(" "), "-addext", `subjectAltName=IP:${host}`, "-keyout", keyFile, "-out", certFile);
  return { certFile, keyFile };
}
