// Upgrades and downgrades that are aborted or get no response.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type Fetch, type Lock, NotHeldError, UnavailableError } from "@everlock/client";
import { Everlock, type Link, anyServer, endpointOf, httpTest, isHttp, linkTo } from "./client.js";
import { PASS } from "./faults.js";
import { type Server, eventually, isFree } from "./servers.js";

// Long enough for a busy machine to renew the lease in time.
const LEASE = 3_000;
const LONG = 120_000;

let server: Server;
let proxy: Link;
let everlock: Everlock;
let direct: Everlock;
before(async () => {
  server = await anyServer();
  direct = new Everlock({ endpoint: endpointOf(server) });
});
after(() => server.stop());
beforeEach(async () => {
  proxy = await linkTo(server);
  everlock = new Everlock({ endpoint: proxy.url, retry: { baseDelayMs: 10 } });
});
afterEach(async () => {
  proxy.mend();
  await everlock.settled();
  await proxy.stop();
});

const releases = (): number => proxy.seen.filter(({ path }) => path === "/lock/release").length;
const kindOf = async (key: string): Promise<string | undefined> => (await direct.list({ prefix: key })).locks[0]?.kind;

// The addon's upgrade shows only on the servers.
function upgradeSent({ key }: Lock, isSeen = (): boolean => proxy.seen.length === 2): Promise<void> {
  return eventually("the upgrade is sent", async () => (isHttp ? isSeen() : (await direct.status({ key })).writersWaiting === 1));
}

const withoutHeaders: Fetch = async (url, init) => {
  const response = await fetch(url, init);
  return new Response(await response.text(), { status: response.status });
};

// Aborts an upgrade between its grant and its response.
async function abortGrantedUpgrade(reader: Lock): Promise<void> {
  proxy.always(({ body }) => (body["upgrade"] === true ? { response: "nothing" } : PASS));
  const controller = new AbortController();
  const upgrading = reader.upgrade({ signal: controller.signal });
  await eventually("the upgrade is granted", async () => (await kindOf(reader.key)) === "exclusive");
  controller.abort();
  await assert.rejects(upgrading, { name: "AbortError" });
  proxy.always(() => PASS);
}

test("an aborted upgrade does not release a later one", async () => {
  const reader = await everlock.lock({ key: "again", upgradable: true, lease: LONG });
  const other = await direct.lock({ key: "again", shared: true, lease: LONG });
  const controller = new AbortController();
  const aborted = reader.upgrade({ wait: isHttp ? 1_000 : LONG, signal: controller.signal });
  await upgradeSent(reader);
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  await other.release();
  const writer = await reader.upgrade({ wait: 10_000 });
  // The clean-up of an acquire would take this long.
  await sleep(2_500);
  assert.deepEqual([releases(), writer.isHeld, await isFree(server.url, "again")], [0, true, false]);
  await writer.release();
  assert.ok(await isFree(server.url, "again"));
});

httpTest("a reader whose upgrade is aborted after its grant keeps the lock until it releases it", async () => {
  const reader = await everlock.lock({ key: "granted", upgradable: true, lease: LEASE });
  await abortGrantedUpgrade(reader);
  await everlock.settled();
  assert.equal(await isFree(server.url, "granted"), false);
  await sleep(LEASE * 1.2);
  assert.deepEqual([reader.isHeld, await isFree(server.url, "granted")], [true, false]);
  await reader.extend(LONG);
  await reader.release();
  assert.ok(await isFree(server.url, "granted"));
});

httpTest("an upgrade without a response lasts as long as the read lock, and can be repeated", async () => {
  const reader = await everlock.lock({ key: "lasting", upgradable: true, renew: false });
  await reader.extend(LONG);
  await abortGrantedUpgrade(reader);
  await everlock.settled();
  const [listed] = (await direct.list({ prefix: "lasting" })).locks;
  assert.ok(listed!.holders[0]!.remaining! >= reader.remainingMs);
  await (await reader.upgrade()).release();
  assert.ok(await isFree(server.url, "lasting"));
});

httpTest("an acquire without a response releases nothing if the caller has chosen the uuid", async () => {
  const held = { key: "chosen", uuid: "mine", lease: LONG };
  await everlock.acquire({ ...held, upgradable: true });
  proxy.always(({ path }) => (path === "/lock/acquire" ? { response: "reset" } : PASS));
  await assert.rejects(everlock.acquire({ ...held, upgradable: true }), UnavailableError);
  await assert.rejects(everlock.acquire({ ...held, upgrade: true }), UnavailableError);
  await assert.rejects(everlock.lock(held), UnavailableError);
  await everlock.settled();
  assert.deepEqual([releases(), await isFree(server.url, "chosen")], [0, false]);
});

httpTest("a downgrade without a response releases the lock, whether or not it was executed", async () => {
  await Promise.all([true, false].map(async (drop) => {
    const key = `downgrade-${drop}`;
    const writer = await everlock.lock({ key, lease: LONG });
    proxy.always(({ body }) => (body["downgrade"] ? { drop: body["key"] === "downgrade-true", response: "reset" } : PASS));
    await assert.rejects(writer.downgrade(), UnavailableError);
    assert.deepEqual([writer.isHeld, await isFree(server.url, key)], [false, true]);
  }));
});

test("in an outage, a reader that can't upgrade keeps its lock, and a writer that can't downgrade does not", async () => {
  const reader = await everlock.lock({ key: "outage-1", upgradable: true, lease: LONG });
  const writer = await everlock.lock({ key: "outage-2", lease: LONG });
  proxy.cut("acquire");
  await Promise.all([reader.upgrade({ wait: 0 }), writer.downgrade()].map((call) => assert.rejects(call, UnavailableError)));
  assert.deepEqual([reader.isHeld, writer.isHeld, reader.signal.aborted, writer.signal.aborted], [true, false, false, false]);
  proxy.mend();
  await eventually("the writer's lock is free", () => isFree(server.url, "outage-2"));
  await (await reader.upgrade({ wait: LONG })).release();
});

test("a release ends an upgrade that waits", async () => {
  const reader = await everlock.lock({ key: "waiting", upgradable: true, lease: LONG });
  const other = await direct.lock({ key: "waiting", shared: true, lease: LONG });
  const upgrading = assert.rejects(reader.upgrade({ wait: LONG }), (error: Error) => {
    return error instanceof NotHeldError && error.message === "the lock was released";
  });
  await upgradeSent(reader);
  await reader.release();
  await other.release();
  await upgrading;
  await eventually("the lock is free", () => isFree(server.url, "waiting"));
});

test("the release of a lock that was replaced does nothing", async () => {
  const reader = await everlock.lock({ key: "replaced", upgradable: true, lease: LONG });
  const writer = await reader.upgrade();
  await reader.release();
  await reader[Symbol.asyncDispose]();
  await assert.rejects(reader.extend(LONG), NotHeldError);
  assert.deepEqual([writer.isHeld, await isFree(server.url, "replaced")], [true, false]);
  await writer.release();
});

test("a revocation ends an upgrade that waits, at the next renewal", async () => {
  const reader = await everlock.lock({ key: "revoked", upgradable: true, lease: LEASE });
  await direct.acquire({ key: "revoked", shared: true, lease: LONG });
  const upgrading = reader.upgrade({ wait: 15_000 }).catch((error: unknown) => error);
  await upgradeSent(reader, () => proxy.seen.some(({ body }) => body["upgrade"]));
  await direct.revoke({ key: "revoked" });
  await upgrading;
  assert.match(String(reader.signal.reason), /LockLostError: .*revoked/);
});

httpTest("an upgrade that waits for longer than its lease is valid without `Server-Timing`", async () => {
  const client = new Everlock({ endpoint: endpointOf(server), fetch: withoutHeaders });
  const reader = await client.lock({ key: "untimed", upgradable: true, lease: LEASE });
  const other = await direct.lock({ key: "untimed", shared: true, lease: LONG });
  const [writer] = await Promise.all([reader.upgrade({ wait: 25_000 }), sleep(LEASE * 1.2).then(() => other.release())]);
  assert.ok(writer.isHeld);
  await writer.release();
});
