// The option `nodeHttp`. Most tests also run with `fetch`, since the client must behave in the same way with both.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { type Socket, connect, createServer } from "node:net";
import { networkInterfaces, tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { type TestContext, after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createServer as createTlsServer } from "node:tls";
import { promisify } from "node:util";
import { type ClientOptions, ContendedError, Everlock } from "@everlock/client";
import { type FaultProxy, faultProxy, respond } from "./faults.js";
import { certificate, listen } from "./listeners.js";
import { SOON, type Server, built, devProxy, eventually, isFree, proxyOver } from "./servers.js";

const LONG = 120_000;
const run = promisify(execFile);

let server: Server;
before(async () => {
  server = await proxyOver(1, built("everlock"));
});
after(() => server.stop());

type Create = (endpoint: string, options?: Partial<ClientOptions>) => Everlock;

function withBoth(name: string, check: (create: Create, key: string, t: TestContext) => Promise<void>): void {
  for (const nodeHttp of [true, false]) {
    const create: Create = (endpoint, options) => new Everlock({ endpoint, nodeHttp, ...options });
    test(`${name}, with ${nodeHttp ? "nodeHttp" : "fetch"}`, (t) => check(create, t.name, t));
  }
}

function relay(socket: Socket): void {
  pipeline(socket, connect(Number(new URL(server.url).port), "127.0.0.1"), socket, () => {});
}

async function faulty(t: TestContext): Promise<FaultProxy> {
  const proxy = await faultProxy(server.url);
  t.after(() => proxy.stop());
  return proxy;
}

test("fifty clients and a rival with fetch take turns, after their first proxy has ended", async () => {
  const dead = await devProxy();
  const endpoint = `${dead.url},${server.url}`;
  const clients = Array.from({ length: 51 }, (_, index) => new Everlock({ endpoint, nodeHttp: index > 0 }));
  await Promise.all(clients.map((client) => client.status({ key: "turns" })));
  await dead.stop();
  let count = 0;
  const increment = async (): Promise<void> => {
    count = await sleep(1, count + 1);
  };
  await Promise.all(clients.map((client) => client.withLock({ key: "turns", wait: LONG }, increment)));
  assert.equal(count, 51);
  assert.ok(await isFree(server.url, "turns"));
});

withBoth("an abort ends the wait in the proxy", async (create, key) => {
  const [client, controller] = [create(server.url), new AbortController()];
  await client.withLock({ key, fifo: true }, async () => {
    // For a uuid of the caller, the client sends no release. With retries, it sends one long request.
    const waiting = client.acquire({ key, uuid: "own", fifo: true, retryAttempts: 100, signal: controller.signal });
    await eventually("the request waits", async () => (await client.status({ key })).queueLength === 1);
    controller.abort(new RangeError("enough"));
    await assert.rejects(waiting, RangeError);
    await eventually("the request has left", async () => (await client.status({ key })).queueLength === 0);
  });
});

for (const response of ["reset", "cut"] as const) {
  withBoth(`a request whose response is ${response} is ambiguous, and is sent once`, async (create, key, t) => {
    const proxy = await faulty(t);
    const client = create(proxy.url);
    const { config } = await client.acquire({ key, lease: SOON });
    proxy.plan({ response });
    await assert.rejects(client.extend({ ...config, extendBy: 1_000 }), { code: "unavailable", ambiguous: true });
    assert.equal(proxy.seen.filter(({ path }) => path === "/lock/extend").length, 1);
  });
}

withBoth("a lock is released although the server has just closed the kept connection", async (create, key, t) => {
  const [address, sockets] = await listen(t, createServer(relay));
  await create(`http://${address}`).withLock({ key }, () => sockets.forEach((socket) => socket.destroy()));
  assert.ok(await isFree(server.url, key));
});

withBoth("an endpoint may have an IPv6 address", async (create, key, t) => {
  if (!Object.values(networkInterfaces()).flat().some((one) => one?.address === "::1")) {
    t.skip("the machine has no IPv6");
    return;
  }
  const [address] = await listen(t, createServer(relay), "::1");
  assert.equal(await create(`http://${address}`).withLock({ key }, () => "done"), "done");
});

withBoth("headers and long texts arrive, and a redirect is not followed", async (create, key, t) => {
  const proxy = await faulty(t);
  const client = create(`${proxy.url}/base`, { apiKey: "secret", headers: { "X-Team": "a", Host: "other" }, retry: false });
  const message = "€".repeat(100_000);
  proxy.plan(respond(307, { Location: "/other", "Retry-After": "7", "X-Request-Id": "id" }, JSON.stringify({ message })));
  const expected = { status: 307, retryAfterMs: 7_000, requestId: "id", message: /^€{100000} / };
  await assert.rejects(client.status({ key: `${key} 🔒` }), expected);
  const seen = proxy.seen.map(({ path, body, headers }) => [path, body["key"], headers.authorization, headers["x-team"], headers.host]);
  assert.deepEqual(seen, [["/base/lock/status", `${key} 🔒`, "Bearer secret", "a", new URL(proxy.url).host]]);
});

// Takes a lock in a new process. Returns what keeps that process alive, or the error.
async function output(load: string, host: string, NODE_EXTRA_CA_CERTS?: string): Promise<string> {
  const program = `delete globalThis.fetch;
    Promise.resolve(${load}("@everlock/client"))
      .then(({ Everlock }) => new Everlock({ endpoint: "https://${host}", nodeHttp: true, retry: false }))
      .then((client) => client.withLock({ key: "${load}", uuid: "own" }, () => {}))
      .then(() => process.getActiveResourcesInfo().filter((name) => /TCP|Timeout/.test(name)), (error) => error.message)
      .then(console.log);`;
  const options = { cwd: new URL(".", import.meta.url), env: { NODE_EXTRA_CA_CERTS }, timeout: LONG };
  return (await run(process.execPath, ["--eval", program], options)).stdout;
}

test("programs with import and require check the certificate, and keep no connection that delays their exit", async (t) => {
  using folder = mkdtempDisposableSync(join(tmpdir(), "everlock-tls-"));
  const [identity, cert] = [await certificate(), join(folder.path, "cert")];
  writeFileSync(cert, identity.cert);
  const [address] = await listen(t, createTlsServer(identity, relay));
  assert.equal(await output("import", address, cert), "[]\n");
  assert.equal(await output("require", address, cert), "[]\n");
  assert.match(await output("import", address), /failed with DEPTH_ZERO_SELF_SIGNED_CERT/);
  assert.match(await output("import", address.replace("127.0.0.1", "localhost"), cert), /ERR_TLS_CERT_ALTNAME_INVALID/);
});

describe("time limits", { concurrency: true }, () => {
  withBoth("a handshake without an answer ends before the wait", async (create, key, t) => {
    const [address] = await listen(t, createServer());
    const acquired = create(`https://${address}`, { retry: false }).acquire({ key, uuid: "own", wait: LONG });
    await assert.rejects(acquired, { code: "unavailable", message: /ETIMEDOUT|CONNECT_TIMEOUT/ });
  });

  withBoth("a wait outlasts the limits for new and idle connections", async (create, key, t) => {
    const [address] = await listen(t, createServer(relay));
    const waiter = create(`http://${address}`, { retry: false });
    await create(server.url).withLock({ key }, () => assert.rejects(waiter.acquire({ key, wait: 11_000 }), ContendedError));
  });

  test("clients share a connection, and close it when it is idle", async (t) => {
    const [address, sockets] = await listen(t, createServer(relay));
    const lock = (): Promise<void> =>
      new Everlock({ endpoint: `http://${address}`, nodeHttp: true }).withLock({ key: "shared", lease: SOON }, () => {});
    await lock().then(lock).then(lock);
    assert.equal(sockets.length, 1);
    await eventually("the connection is closed", () => sockets.every((socket) => socket.destroyed));
  });
});

test("without the option, a replaced global fetch gets the requests", async (t) => {
  const client = new Everlock({ endpoint: server.url });
  const { mock } = t.mock.method(globalThis, "fetch");
  await client.status({ key: "global" });
  assert.equal(mock.callCount(), 1);
});

test("the option is refused beside fetch, and in a runtime without the modules", (t) => {
  const options = { endpoint: server.url, nodeHttp: true };
  assert.throws(() => new Everlock({ ...options, fetch }), { code: "configuration", message: /remove one/ });
  const { getBuiltinModule } = process;
  t.after(() => Object.assign(process, { getBuiltinModule }));
  Object.assign(process, { getBuiltinModule: undefined });
  assert.throws(() => new Everlock(options), { code: "configuration", message: /this runtime lacks/ });
});
