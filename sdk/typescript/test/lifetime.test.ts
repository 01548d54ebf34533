// Options that set how long a lock is held have one meaning for all kinds of lock.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { type Fetch, LockLostError } from "@everlock/client";
import { Everlock, anyServer, endpointOf, httpTest } from "./client.js";
import { type Server, eventually, isFree } from "./servers.js";

const LEASE = 3_000;
const LONG = 120_000;
const KINDS = Object.entries({
  plain: {},
  also: { also: ["second"] },
  permits: { permits: 2 },
  shared: { shared: true },
  exclusive: { exclusive: true },
});

let server: Server;
before(async () => {
  server = await anyServer();
});
after(() => server.stop());

function forEachKind(name: string, check: (everlock: Everlock, options: { key: string }) => Promise<void>): void {
  test(name, async () => {
    const everlock = new Everlock({ endpoint: endpointOf(server), prefix: name });
    await Promise.all(KINDS.map(([key, kind]) => check(everlock, { key, ...kind })));
  });
}

forEachKind("without renewal, a lock is held for `minHold`", async (everlock, options) => {
  await everlock.withLock({ ...options, lease: LEASE / 2, minHold: LONG, renew: false }, () => sleep(LEASE * 0.6));
});

forEachKind("a revocation that only the release meets ends `minHold`", async (everlock, options) => {
  await everlock.withLock({ ...options, lease: LONG, minHold: LONG }, () => everlock.revoke({ key: options.key }));
  await everlock.acquire({ ...options, permits: undefined, shared: undefined, wait: 0 });
});

httpTest("a slow response does not use up a lease that covers `minHold`", async () => {
  const slow: Fetch = (url, init) => sleep(LEASE).then(() => fetch(url, init));
  const options = { key: "slow", permits: 2, lease: LEASE, minHold: LONG, maxHold: 1 };
  assert.ok((await new Everlock({ endpoint: endpointOf(server), fetch: slow }).lock(options)).isHeld);
});

test("without renewal, `minHold` can exceed the maximum lease", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  await everlock.withLock({ key: "days", minHold: 86_400_000, renew: false }, () => {});
  assert.ok((await everlock.status({ key: "days" })).remaining! > 80_000_000);
});

test("the release of a lost lock does not end a later one with its uuid", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  const options = { key: "successor", uuid: "mine" };
  const lost = await everlock.lock({ ...options, lease: 1_000, renew: false });
  await eventually("the lock is lost", () => lost.signal.aborted);
  const next = await everlock.lock({ ...options, lease: LONG });
  await assert.rejects(lost.release(), LockLostError);
  assert.equal(await isFree(server.url, "successor"), false);
  await next.release();
});

test("a lock is renewed while its routine blocks the event loop for seconds at a time", async () => {
  const cell = new Int32Array(new SharedArrayBuffer(4));
  const work = async (turns: number): Promise<void> => {
    Atomics.wait(cell, 0, 0, 2_200);
    await nextTurn();
    return turns > 1 ? work(turns - 1) : undefined;
  };
  await new Everlock({ endpoint: endpointOf(server) }).withLock({ key: "blocked", lease: 10_000 }, () => work(8));
});
