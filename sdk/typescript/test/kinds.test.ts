// Locks with several keys, several owners, or readers and writers.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { ContendedError, InvalidRequestError } from "@everlock/client";
import { BESIDE_HUNG_NODES, Everlock, endpointOf } from "./client.js";
import { type Cluster, clusterProxy } from "./servers.js";

let server: Cluster;
let everlock: Everlock;
before(async () => {
  server = await clusterProxy();
  // All kinds work while two of five nodes hang.
  server.pause(2);
  everlock = new Everlock({ endpoint: endpointOf(server), prefix: "billing", ...BESIDE_HUNG_NODES });
});
after(() => server.stop());

test("several keys are locked together, each with its token", async () => {
  const keys = { key: "a", also: ["b", "c"] };
  await everlock.withLock(keys, async (lock) => {
    assert.deepEqual(Object.keys(lock.fencingTokens).sort(), ["a", "b", "c"]);
    assert.equal(lock.fencingTokens["a"], lock.fencingToken);
    await assert.rejects(everlock.acquire({ key: "b", wait: 0 }), ContendedError);
    await lock.extend(20_000);
  });
  const { config } = await everlock.acquire({ ...keys, wait: 0 });
  assert.deepEqual(config.also, ["b", "c"]);
  await everlock.extend({ ...config, lease: 20_000 });
  await everlock.release(config);
});

test("a lock with permits has several owners", async () => {
  const options = { key: "api", permits: 2, wait: 0 };
  const first = await everlock.lock(options);
  const second = await everlock.acquire(options);
  await assert.rejects(everlock.lock(options), ContendedError);
  await assert.rejects(everlock.lock({ ...options, permits: 3 }), ContendedError);
  await assert.rejects(everlock.lock({ ...options, take: 3 }), InvalidRequestError);
  assert.deepEqual([first.permit!, second.permit!].sort(), [1, 2]);
  assert.equal((await everlock.status({ key: "api" })).permitsHeld, 2);
  await first.extend(20_000);
  await first.release();
  await everlock.release(second.config);
});

test("readers share a lock, and a writer has it alone", async () => {
  const reader = await everlock.lock({ key: "page", shared: true });
  await everlock.withLock({ key: "page", shared: true, wait: 0 }, () => {});
  await assert.rejects(everlock.lock({ key: "page", exclusive: true, wait: 0 }), ContendedError);
  await reader.extend(20_000);
  await reader.release();
  await everlock.withLock({ key: "page", exclusive: true, wait: 5_000 }, async () => {
    await assert.rejects(everlock.lock({ key: "page", shared: true, wait: 0 }), ContendedError);
  });
});

test("several permits are taken together", async () => {
  await everlock.withLock({ key: "pool", permits: 5, take: 3, note: "batch" }, async (lock) => {
    assert.equal(lock.permitNumbers.length, 3);
    await assert.rejects(everlock.lock({ key: "pool", permits: 5, take: 3, wait: 0 }), ContendedError);
    const { holders } = await everlock.status({ key: "pool" });
    assert.deepEqual(holders?.map(({ note, permitNumbers }) => [note, permitNumbers]), [["batch", lock.permitNumbers]]);
  });
});

test("a reader upgrades, and the writer downgrades", async () => {
  const reader = await everlock.lock({ key: "doc", upgradable: true });
  const other = await everlock.lock({ key: "doc", shared: true });
  await assert.rejects(reader.upgrade({ wait: 0 }), ContendedError);
  await reader.extend(20_000);
  await other.release();
  const writer = await reader.upgrade({ wait: 5_000 });
  assert.deepEqual([reader.isHeld, writer.isHeld, writer.fencingToken > other.fencingToken], [false, true, true]);
  await writer.extend(20_000);
  await assert.rejects(everlock.lock({ key: "doc", shared: true, wait: 0 }), ContendedError);
  const again = await writer.downgrade();
  await everlock.withLock({ key: "doc", shared: true, wait: 0 }, () => {});
  await assert.rejects(everlock.lock({ key: "doc", wait: 0 }), ContendedError);
  await again.release();
  await everlock.withLock({ key: "doc", wait: 5_000 }, () => {});
});
