// Locks whose event loop is blocked.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { LONG, Program, QUIET, client, isFree, source } from "./programs.mjs";
import { SOON, eventually, nodes } from "./servers.mjs";

const urls = (await nodes(3)).map(({ url }) => url);
const rival = client(urls);

async function isRefusedUntil(key, end) {
  assert.equal(await isFree(rival, key), false, `${key} has a second holder`);
  if (performance.now() < end) {
    await sleep(100);
    await isRefusedUntil(key, end);
  }
}

describe("a blocked event loop", { concurrency: true }, () => {
  test("keeps its locks for three times their lease", async () => {
    const lease = 3_000;
    const holder = new Program(source(urls, `
      const everlock = client();
      const reader = await everlock.lock({ key: "reader", lease: ${lease}, shared: true });
      await everlock.withLock({ key: "writer", lease: ${lease} }, (lock) => {
        say("held");
        blockUntilTold();
        lock.throwIfLost();
        assert.ok(lock.remainingMs > 0 && lock.remainingMs <= ${lease});
      });
      await reader.release();
    `));
    await holder.says("held");
    const end = performance.now() + 3 * lease;
    await Promise.all([isRefusedUntil("writer", end), isRefusedUntil("reader", end)]).finally(() => holder.tell());
    await holder.ends();
    assert.ok(await isFree(rival, "writer"));
  });

  test("keeps a lock whose hook blocks for three times its lease", async () => {
    const lease = 3_000;
    const holder = new Program(source(urls, `
      const onEvent = ({ kind }) => {
        say(kind);
        if (kind === "acquired") blockUntilTold();
      };
      const everlock = new Everlock(urls, { nodeTimeoutMs: ${QUIET.nodeTimeoutMs}, onWarning() {}, onEvent });
      await everlock.withLock({ key: "hook", lease: ${lease} }, (lock) => lock.throwIfLost());
    `));
    await holder.says("acquired");
    await isRefusedUntil("hook", performance.now() + 3 * lease).finally(() => holder.tell());
    await holder.says("released");
    await holder.ends();
  });

  // Each check comes first once, since it tells the others.
  const checks = {
    throwIfLost: 'assert.throws(() => lock.throwIfLost(), { name: "LockLostError", reason: "time_limit" })',
    remainingMs: "assert.equal(lock.remainingMs, 0); assert.ok(signal.aborted)",
  };
  for (const [key, check] of Object.entries(checks)) {
    test(`loses a lock at its time limit, and ${key} shows that at once`, async () => {
      const holder = new Program(source(urls, `
        const work = client().withLock({ key: "${key}", lease, timeLimit: 4_000 }, (lock) => {
          const { signal } = lock;
          say("held");
          blockUntilTold();
          ${check};
          return "result";
        });
        await assert.rejects(work, { name: "LockLostError", reason: "time_limit", result: "result" });
      `));
      await holder.says("held");
      assert.ok(await isFree(rival, key, SOON).finally(() => holder.tell()));
      await holder.ends();
    });
  }

  for (const [key, options] of Object.entries({ "time limit": "timeLimit: 3_000", lease: "lease: 3_000, renew: false" })) {
    test(`runs no routine for a grant whose ${key} has ended meanwhile`, async () => {
      const holder = new Program(source(urls, `
        const work = client().withLock({ key: "${key}", wait: 0, ${options} }, () => assert.fail("the routine has run"));
        blockUntilTold();
        await assert.rejects(work, { name: "UnavailableError", message: /before the event loop had time/ });
      `));
      await eventually("the lock is granted", async () => (await rival.status({ key })).locked);
      assert.ok(await isFree(rival, key, SOON).finally(() => holder.tell()));
      await holder.ends();
    });
  }

  test("runs no routine for a grant that has ended during the routine of an earlier one", async () => {
    const holder = new Program(source(urls, `
      const everlock = client();
      await everlock.status({ key: "first" });
      const first = everlock.withLock({ key: "first", lease: ${LONG} }, () => blockUntilTold());
      blockUntilTold();
      const second = everlock.withLock({ key: "second", wait: 0, timeLimit: 5_000 }, () => assert.fail("the routine has run"));
      // Both grants then reach the event loop together.
      blockUntilTold();
      await Promise.all([first, assert.rejects(second, { name: "UnavailableError", message: /before the event loop had time/ })]);
    `));
    await eventually("the first lock is granted", async () => (await rival.status({ key: "first" })).locked);
    holder.tell();
    await eventually("the second lock is granted", async () => (await rival.status({ key: "second" })).locked);
    await sleep(200);
    holder.tell();
    assert.ok(await isFree(rival, "second", SOON).finally(() => holder.tell()));
    await holder.ends();
  });
});
