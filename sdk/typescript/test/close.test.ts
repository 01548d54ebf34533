// `close` and `await using` for a client. sdk/node/test/reloads.test.mjs counts the addon's connections.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { FakeEverlock, type Fetch } from "@everlock/client";
import { Everlock, endpointOf, httpTest, isAboutNodes } from "./client.js";
import { eventually, isFree, singleProxy } from "./servers.js";

const lease = 120_000;

const server = await singleProxy("5m", "--node-timeout=10s");
after(() => server.stop());

function observed(): [Everlock, string[]] {
  const warnings: string[] = [];
  return [new Everlock({ endpoint: endpointOf(server), onWarning: (text) => void (isAboutNodes(text) || warnings.push(text)) }), warnings];
}

test("the end of a block waits for the releases that nobody has awaited", async () => {
  const [client, warnings] = observed();
  const released: string[] = [];
  {
    await using everlock = client;
    const [lock, { config }] = await Promise.all([everlock.lock({ key: "a", lease }), everlock.acquire({ key: "b", lease })]);
    void lock.release().then(() => released.push("a"));
    void everlock.release(config).then(() => released.push("b"));
  }
  assert.deepEqual([released.toSorted(), warnings], [["a", "b"], []]);
  assert.deepEqual([await isFree(server.url, "a"), await isFree(server.url, "b")], [true, true]);
});

test("close warns of a held lock, which is still renewed, and ends no wait", async () => {
  const [everlock, warnings] = observed();
  const [lock, other] = await Promise.all([everlock.lock({ key: "held", lease: 5_000 }), everlock.lock({ key: "other", lease })]);
  const waiting = everlock.lock({ key: "held", lease, wait: Infinity });
  await everlock.close();
  assert.match(warnings.join("\n"), /^the client is closed while it holds the lock "(held|other)" and 1 more\. .*release each lock first$/);
  await sleep(5_500);
  assert.deepEqual([lock.isHeld, await isFree(server.url, "held")], [true, false]);
  await Promise.all([lock.release(), other.release()]);
  await (await waiting).release();
  assert.ok(await isFree(server.url, "held"));
});

test("a client can be closed before its first call, twice, and among 50 callers", async () => {
  const [everlock] = observed();
  await Promise.all([everlock.close(), everlock.close()]);
  let [inside, turns] = [0, 0];
  await Promise.all(Array.from({ length: 50 }, async (_, number) => {
    await sleep(10 * number);
    await everlock.withLock({ key: "turns", lease, wait: Infinity }, async () => {
      assert.equal((inside += 1), 1);
      await (number % 10 === 0 ? everlock.close() : sleep(1));
      [inside, turns] = [inside - 1, turns + 1];
    });
  }));
  assert.equal(turns, 50);
});

httpTest("close ends the releases that are repeated through an outage", async () => {
  let requests = 0;
  const broken: Fetch = () => Promise.reject(new Error(`request ${(requests += 1)} is lost`));
  const everlock = new Everlock({ endpoint: server.url, fetch: broken, retry: false, onWarning() {} });
  await assert.rejects(everlock.lock({ key: "k", minHold: lease }), { name: "UnavailableError" });
  await eventually("a release is repeated", () => requests > 5);
  await everlock.close();
  const before = requests;
  await sleep(2_500);
  assert.equal(requests, before);
});

httpTest("the double keeps its locks when it is closed", async () => {
  const everlock = new FakeEverlock();
  await everlock.acquire({ key: "k", lease });
  await everlock[Symbol.asyncDispose]();
  assert.ok((await everlock.status({ key: "k" })).locked);
});
