// The option `processNote`, with a server and with the test double.

import assert from "node:assert/strict";
import { hostname } from "node:os";
import { after, before, test } from "node:test";
import { FakeEverlock, type LockOptions } from "@everlock/client";
import { Everlock, anyServer, endpointOf, isAboutNodes } from "./client.js";
import { type Server } from "./servers.js";

let server: Server;
before(async () => {
  server = await anyServer();
});
after(() => server.stop());

function noteOf(everlock: Everlock, options: Partial<LockOptions> = {}): Promise<string | null> {
  return everlock.withLock({ ...options, key: "k" }, async () => (await everlock.status({ key: "k" })).note);
}

// Creates a client while the global `process` is that of another runtime.
function clientIn(runtime: object | undefined): Everlock {
  const own = Object.getOwnPropertyDescriptor(globalThis, "process")!;
  Object.defineProperty(globalThis, "process", { value: runtime, configurable: true });
  try {
    return new Everlock({ endpoint: endpointOf(server) });
  } finally {
    Object.defineProperty(globalThis, "process", own);
  }
}

for (const Client of [Everlock, FakeEverlock]) {
  test(`${Client.name} names the process by default, but only in an owner that it makes and renews`, async () => {
    assert.equal(await noteOf(new Client({ endpoint: endpointOf(server), processNote: false })), null);
    assert.equal(await noteOf(new Client({ endpoint: endpointOf(server), processNote: true }), { renew: false }), `${hostname()} pid ${process.pid}`);
    const warnings: string[] = [];
    const everlock = new Client({ endpoint: endpointOf(server), onWarning: (warning) => void (isAboutNodes(warning) || warnings.push(warning)) });
    assert.equal(await noteOf(everlock), `${hostname()} pid ${process.pid}`);
    assert.equal(await noteOf(everlock, { note: "mine" }), "mine");
    assert.equal(await noteOf(everlock, { uuid: "mine" }), null);
    assert.equal(await noteOf(everlock, { renew: false }), null);
    assert.match((await everlock.acquire({ key: "plain" })).config.uuid, /^[0-9a-f-]{36}$/);
    assert.deepEqual(warnings, []);
  });
}

test("the note fits and keeps the pid", async () => {
  assert.equal(await noteOf(clientIn({ pid: 4242, env: { HOSTNAME: "h".repeat(255) } })), `${"h".repeat(82)} pid 4242`);
  assert.equal(await noteOf(clientIn({ pid: 4242, env: { HOSTNAME: "🔒".repeat(30) } })), `${"🔒".repeat(20)} pid 4242`);
});

test("locks work in runtimes that hide the process or the host", async () => {
  assert.equal(await noteOf(clientIn(undefined)), null);
  assert.equal(await noteOf(clientIn({ env: {} })), null);
  assert.equal(await noteOf(clientIn({ pid: 7, getBuiltinModule: () => assert.fail("no permission") })), "unknown pid 7");
});

test("the note asks for no permission of Deno", async (context) => {
  context.after(() => Reflect.deleteProperty(globalThis, "Deno"));
  const runtime = { pid: 7, env: { HOSTNAME: "variable" }, getBuiltinModule: (): object => ({ hostname: () => "system" }) };
  const noteWith = (granted: string): Promise<string | null> => {
    const querySync = ({ name }: { name: string }): object => ({ state: name === granted ? "granted" : "prompt" });
    Reflect.set(globalThis, "Deno", { permissions: { querySync } });
    return noteOf(clientIn(runtime));
  };
  assert.deepEqual([await noteWith("sys"), await noteWith("env"), await noteWith("net")], ["system pid 7", "variable pid 7", "unknown pid 7"]);
});
