// The prefixes that a client accepts and refuses, and the variable that only `fromEnv` follows.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { inspect } from "node:util";
import { ConfigurationError, FakeEverlock } from "@everlock/client";
import { Everlock, Evermind, anyServer, endpointOf, isHttp } from "./client.js";
import { type Server } from "./servers.js";

interface Table {
  readonly accepted: readonly { readonly prefix: string; readonly before_names: string }[];
  readonly refused: readonly { readonly prefix: string; readonly cause: string }[];
}

const TABLE = new URL("../../../../testing/scenarios/prefixes.json", import.meta.url);
const { accepted, refused } = JSON.parse(readFileSync(TABLE, "utf8")) as Table;

let server: Server;
let endpoint: string;
let plain: Everlock;
before(async () => {
  server = await anyServer();
  endpoint = endpointOf(server);
  plain = new Everlock({ endpoint, prefix: "" });
});
afterEach(() => {
  delete process.env["EVERLOCK_PREFIX"];
});
after(() => server.stop());

/** The keys that the server has while this client holds a lock. */
function keysOf(everlock: Everlock, key: string = "k"): Promise<string[]> {
  return everlock.withLock({ key }, async () => (await plain.list()).locks.map((lock) => lock.key));
}

function refusalOf(create: () => Everlock): string {
  try {
    create();
  } catch (error) {
    assert.ok(error instanceof ConfigurationError, String(error));
    return error.message;
  }
  return assert.fail("the client was created");
}

function quotedIn(message: string): string[] {
  return [...message.matchAll(/"(\\.|[^"\\])*"/g)].map(([literal]) => JSON.parse(literal) as string);
}

/** Creates a client without a prefix, while a global is that of another runtime. */
function clientWith(name: string, value: object | undefined): Everlock {
  const own = Object.getOwnPropertyDescriptor(globalThis, name);
  Object.defineProperty(globalThis, name, { value, configurable: true });
  try {
    return new Everlock({ endpoint });
  } finally {
    Reflect.deleteProperty(globalThis, name);
    Object.defineProperties(globalThis, own ? { [name]: own } : {});
  }
}

for (const { prefix, before_names: start } of accepted) {
  test(`the prefix ${inspect(prefix)} is accepted, from the option and from the variable`, async () => {
    assert.deepEqual(await keysOf(new Everlock({ endpoint, prefix })), [`${start}k`]);
    assert.deepEqual(await keysOf(Everlock.fromEnv({ endpoint }, { EVERLOCK_PREFIX: prefix })), [`${start}k`]);
  });
}

// U+0085 alone is no blank prefix: locks may exist under it.
for (const { prefix, cause } of [...refused, { prefix: "\u0085", cause: "begins or ends with white space" }]) {
  test(`the prefix ${inspect(prefix)} is refused, and the error's advice keeps its locks`, async () => {
    const message = refusalOf(() => new Everlock({ endpoint, prefix }));
    assert.match(message, new RegExp(`^the prefix .* ${cause}\\. To keep .* stop all .* leases have ended$`));
    assert.match(message, /^[ -~]+$/);
    assert.equal(refusalOf(() => Everlock.fromEnv({ endpoint }, { EVERLOCK_PREFIX: prefix })), message);
    assert.equal(refusalOf(() => new FakeEverlock({ prefix })), message);
    const [shown, empty, start] = quotedIn(message);
    assert.equal(shown, prefix);
    const advised = Everlock.fromEnv({ endpoint, prefix: empty }, { EVERLOCK_PREFIX: prefix });
    assert.deepEqual(await keysOf(advised, `${start}k`), [`${prefix}:k`]);
  });
}

test("a client that does not follow the variable needs an explicit prefix", async () => {
  process.env["EVERLOCK_PREFIX"] = "staging";
  const message = refusalOf(() => new Everlock({ endpoint }));
  assert.match(message, /^EVERLOCK_PREFIX is set.* To keep its locks.* stop all .* leases have ended/);
  assert.equal(refusalOf(() => new Evermind({ endpoint, prefix: undefined })), message);
  assert.equal(refusalOf(() => Everlock.fromEnv({}, { [isHttp ? "EVERMIND_BASE_URL" : "EVERLOCK_NODES"]: endpoint })), message);
  const [keeping, sharing] = quotedIn(message);
  assert.deepEqual(await keysOf(new Everlock({ endpoint, prefix: keeping })), ["k"]);
  assert.deepEqual(await keysOf(new Everlock({ endpoint, prefix: sharing })), ["staging:k"]);
  assert.deepEqual(await keysOf(Evermind.fromEnv({ endpoint })), ["staging:k"]);
  assert.equal(await new FakeEverlock().withLock({ key: "k" }, () => "done"), "done");

  process.env["EVERLOCK_PREFIX"] = " \r";
  assert.deepEqual(await keysOf(new Everlock({ endpoint })), ["k"]);
});

test("the error does not advise a prefix that would be refused", () => {
  process.env["EVERLOCK_PREFIX"] = "'staging'";
  const message = refusalOf(() => new Everlock({ endpoint }));
  assert.match(message, /correct the variable, which is in quotes/);
  assert.deepEqual(quotedIn(message), [""]);
});

test("a client works in runtimes that hide the variables", async () => {
  process.env["EVERLOCK_PREFIX"] = "staging";
  const guarded = { env: new Proxy({}, { get: () => assert.fail("no permission") }) };
  assert.deepEqual(await keysOf(clientWith("process", undefined)), ["k"]);
  assert.deepEqual(await keysOf(clientWith("process", {})), ["k"]);
  assert.deepEqual(await keysOf(clientWith("process", guarded)), ["k"]);
});

test("in Deno, the variable is read only if that needs no question to the user", async () => {
  const read: string[] = [];
  const deno = (state: string): object => ({
    permissions: { querySync: () => ({ state }) },
    env: { get: () => read.push(state) && "staging" },
  });
  assert.deepEqual(await keysOf(clientWith("Deno", deno("prompt"))), ["k"]);
  assert.deepEqual(await keysOf(clientWith("Deno", deno("denied"))), ["k"]);
  assert.match(refusalOf(() => clientWith("Deno", deno("granted"))), /^EVERLOCK_PREFIX is set/);
  assert.deepEqual(read, ["granted"]);
});
