// Calls the examples for @everlock/node that are modules.

import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { after, test } from "node:test";
import { Redis } from "ioredis";
import Redlock from "redlock";
import { app } from "./app.js";
import { withBothLocks } from "./both-locks.js";
import { withBothPermits } from "./both-permits.js";
import { quorum, sentinel } from "./clients.js";
import { everlock } from "./locks.js";
import { queue, worker } from "./worker.js";

const redis = new Redis("redis://127.0.0.1:6379");

after(async () => {
  redis.disconnect();
  await Promise.all([worker.close(), queue.close()]);
});

test("three servers and Sentinel grant locks", async () => {
  for (const client of [quorum, sentinel]) {
    assert.ok(await client.withLock({ key: "any", wait: 30_000 }, async () => (await client.status({ key: "any" })).locked));
  }
});

test("Express loses no deposit, and refuses a busy account", async (t) => {
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const deposit = (): Promise<Response> =>
    fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/accounts/7/deposits`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ amount: 1 }),
    });
  const bodies = await Promise.all([1, 2, 3].map(async () => (await deposit()).text()));
  assert.deepEqual(bodies.sort(), [1, 2, 3].map((balance) => JSON.stringify({ balance })));
  assert.equal((await everlock.withLock({ key: "account:7" }, deposit)).status, 409);
});

test("BullMQ runs the jobs of one account in turn", async () => {
  const balances: number[] = [];
  const done = new Promise<void>((resolve, reject) => {
    worker.on("completed", (_, balance) => balances.push(balance) === 3 && resolve());
    worker.on("failed", (_, error) => reject(error));
  });
  await queue.addBulk([1, 2, 3].map(() => ({ name: "sync", data: { account: "8" } })));
  await done;
  assert.deepEqual(balances.sort(), [1, 2, 3]);
});

test("the work has the locks of node-redlock and everlock", async () => {
  await withBothLocks(new Redlock([redis]), everlock, "both", async () => {
    assert.equal(await redis.exists("both"), 1);
    assert.ok((await everlock.status({ key: "both" })).locked);
  });
});

test("the work has the permits of redis-semaphore and everlock", async () => {
  await withBothPermits(redis, everlock, "permits", 1, async () => {
    assert.equal(await redis.zcard("semaphore:permits"), 1);
    await assert.rejects(everlock.withLock({ key: "permits", permits: 1, wait: 0 }, () => {}), { name: "ContendedError" });
  });
});
