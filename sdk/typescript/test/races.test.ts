// Calls of one lock, or of one owner, that overlap in time.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ContendedError, LockLostError, NotHeldError } from "@everlock/client";
import { Everlock, endpointOf } from "./client.js";
import { eventually, isFree, singleProxy } from "./servers.js";

const lease = 120_000;

const server = await singleProxy("5m", "--node-timeout=10s");
after(() => server.stop());
const everlock = new Everlock({ endpoint: endpointOf(server) });

// The addon works meanwhile, but the program learns of that only afterwards.
function block(millis: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, millis);
}

// Plays a story for each of these times between two calls, one after the other.
function withEachGap(story: (key: string, gap: () => Promise<void>) => Promise<void>): (context: { name: string }) => Promise<void> {
  return ({ name }) => [0, 1, 3, 100].reduce((earlier, millis) => earlier.then(() => story(`${name} ${millis}`, async () => {
    // The first call is sent after a few microtasks.
    await Array.from({ length: 20 }).reduce<Promise<void>>((last) => last.then(() => {}), Promise.resolve());
    block(millis);
  })), Promise.resolve());
}

test("a later call with the uuid gets the lock while an earlier one still waits", async () => {
  const other = await everlock.lock({ key: "second", lease });
  const earlier = assert.rejects(everlock.lock({ key: "first", also: ["second"], uuid: "mine", lease, wait: 20_000 }), ContendedError);
  await sleep(200);
  const later = await everlock.lock({ key: "first", uuid: "mine", lease, wait: 20_000 });
  await other.release();
  await earlier;
  assert.deepEqual([later.isHeld, await isFree(server.url, "first")], [true, false]);
  await later.release();
});

test("an aborted lock releases nothing that its uuid holds", withEachGap(async (key, gap) => {
  const [mine, controller] = [{ key, uuid: "mine", lease }, new AbortController()];
  await everlock.acquire(mine);
  const locking = everlock.lock({ ...mine, signal: controller.signal });
  await gap();
  controller.abort();
  await assert.rejects(locking, { name: "AbortError" });
  await everlock.settled();
  assert.equal(await isFree(server.url, key), false);
}));

test("an aborted lock with a new uuid leaves nothing behind, also no minimum hold", withEachGap(async (key, gap) => {
  const controller = new AbortController();
  const locking = everlock.lock({ key, lease, minHold: lease, signal: controller.signal });
  await gap();
  controller.abort();
  await assert.rejects(locking, { name: "AbortError" });
  await eventually("the lock is free", () => isFree(server.url, key));
}));

test("the release of a lock frees the keys that a release by its uuid has left", async () => {
  const lock = await everlock.lock({ key: "one", also: ["two"], lease });
  await everlock.release({ key: "one", uuid: lock.uuid });
  assert.deepEqual([lock.isHeld, await isFree(server.url, "two")], [false, false]);
  await assert.rejects(lock.release(), LockLostError);
  assert.ok(await isFree(server.url, "two"));
});

test("it spares them if the uuid has asked for a key again", async () => {
  const lock = await everlock.lock({ key: "three", also: ["four"], lease });
  await everlock.release({ key: "three", uuid: lock.uuid });
  await everlock.acquire({ key: "four", uuid: lock.uuid, lease });
  await assert.rejects(lock.release(), LockLostError);
  assert.equal(await isFree(server.url, "four"), false);
});

test("of two upgrades at once, the second finds its lock converted", withEachGap(async (key, gap) => {
  const reader = await everlock.lock({ key, upgradable: true, lease });
  const first = reader.upgrade({ signal: new AbortController().signal });
  const second = assert.rejects(reader.upgrade(), { name: "NotHeldError", message: /converted/ });
  await gap();
  await second;
  await (await first).release();
  assert.ok(await isFree(server.url, key));
}));

test("an aborted upgrade leaves the program one lock, whose release frees the key", withEachGap(async (key, gap) => {
  const [reader, controller] = [await everlock.lock({ key, upgradable: true, lease }), new AbortController()];
  const upgrading = reader.upgrade({ signal: controller.signal }).catch(() => reader);
  await gap();
  controller.abort();
  const lock = await upgrading;
  await lock.extend(lease);
  assert.deepEqual([lock.isHeld, await isFree(server.url, key)], [true, false]);
  await lock.release();
  await eventually("the lock is free", () => isFree(server.url, key));
}));

for (const conversion of ["upgrade", "downgrade"] as const) {
  const upgradable = conversion === "upgrade";

  test(`a release during the ${conversion} frees the key`, withEachGap(async (key, gap) => {
    const lock = await everlock.lock({ key, upgradable, lease });
    const converting = assert.rejects(lock[conversion](), NotHeldError);
    await gap();
    await Promise.all([lock.release(), converting]);
    assert.deepEqual([lock.isHeld, lock.signal.aborted], [false, false]);
    await eventually("the lock is free", () => isFree(server.url, key));
  }));

  test(`a release during the ${conversion} spares the next lock of its uuid`, withEachGap(async (key, gap) => {
    const lock = await everlock.lock({ key, upgradable, lease });
    const converting = assert.rejects(lock[conversion](), NotHeldError);
    await gap();
    const [, next] = await Promise.all([lock.release(), everlock.lock({ key, uuid: lock.uuid, lease, wait: 20_000 }), converting]);
    await everlock.settled();
    assert.deepEqual([next.isHeld, await isFree(server.url, key)], [true, false]);
    await next.release();
  }));
}

test("a release during an extension spares the next lock of its uuid", withEachGap(async (key, gap) => {
  const lock = await everlock.lock({ key, lease });
  const extending = assert.rejects(lock.extend(2 * lease), NotHeldError);
  await gap();
  const [, next] = await Promise.all([lock.release(), everlock.lock({ key, uuid: lock.uuid, lease }), extending]);
  await everlock.settled();
  assert.deepEqual([next.isHeld, await isFree(server.url, key)], [true, false]);
  await next.release();
}));

test("a lock is granted in the place that an acquire has kept", async () => {
  const holder = await everlock.lock({ key: "place", lease });
  const options = { key: "place", fifo: true, keepPlace: true, wait: 0 } as const;
  const first = await everlock.acquire({ ...options, softFail: true });
  assert.ok(!first.acquired);
  await holder.release();
  await assert.rejects(everlock.lock({ key: "place", fifo: true, wait: 0 }), ContendedError);
  await everlock.withLock({ ...options, place: first.place }, () => {});
});

test("the lease of an extension has the bounds of the server", async () => {
  await using lock = await everlock.lock({ key: "bounds", lease });
  await Promise.all([0, 5, 300_001].map((time) => assert.rejects(lock.extend(time), { name: "InvalidRequestError", message: /^lease / })));
  assert.ok(lock.isHeld);
});
