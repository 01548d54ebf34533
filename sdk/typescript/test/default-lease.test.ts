// The lease that the proxy chooses for a lock that is renewed.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock, endpointOf, httpTest } from "./client.js";
import { ignoring } from "./ignoring.js";
import { type Server, singleProxy } from "./servers.js";

let server: Server;
let everlock: Everlock;
before(async () => {
  server = await singleProxy("5m", "--node-timeout", "10s");
  everlock = new Everlock({ endpoint: endpointOf(server) });
});
after(() => server.stop());

async function left(key: string): Promise<number> {
  return (await everlock.status({ key })).remaining ?? 0;
}

async function assertLease(key: string, lease: number): Promise<void> {
  const time = await left(key);
  assert.ok(time <= lease && time > lease - 4_000, `${key} has ${time} ms instead of ${lease} ms`);
}

test("on one primary, only a lock that is renewed has 30 s", async () => {
  await everlock.withLock({ key: "renewed" }, () => assertLease("renewed", 30_000));
  await everlock.withLock({ key: "own", lease: 12_000 }, () => assertLease("own", 12_000));
  await everlock.withLock({ key: "unrenewed", renew: false }, () => assertLease("unrenewed", 10_000));
  await everlock.acquire({ key: "acquired" });
  await assertLease("acquired", 10_000);
});

httpTest("a server that ignores leaseUpTo is renewed for 10 s", async () => {
  const client = new Everlock({ endpoint: endpointOf(server), fetch: ignoring(["leaseUpTo"]) });
  await client.withLock({ key: "ignored" }, async (lock) => {
    await lock.setTimeLimit(3_600_000);
    await assertLease("ignored", 10_000);
  });
});

for (const timeLimit of [8_000, 20_000]) {
  test(`a time limit of ${timeLimit} ms shortens the default lease until it is moved`, async () => {
    await everlock.withLock({ key: "limited", timeLimit }, async (lock) => {
      await assertLease("limited", timeLimit);
      await lock.setTimeLimit(3_600_000);
      await assertLease("limited", 30_000);
    });
  });
}

test("a conversion keeps the default lease", async () => {
  const writer = await (await everlock.lock({ key: "converted", upgradable: true })).upgrade();
  await assertLease("converted", 30_000);
  await writer.release();
});

test("no default lease outlasts maxHold by more than 10 s", async () => {
  await everlock.withLock({ key: "held", maxHold: 8_000 }, async () => {
    await assertLease("held", 18_000);
    // The first renewal is due after 6 s.
    await sleep(7_000);
    assert.ok((await left("held")) <= 12_000);
  });
});
