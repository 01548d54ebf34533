// Requests name the step that they follow, so that a late one affects no later acquisition.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { type Acquired, EverlockError, NotHeldError, UnavailableError } from "@everlock/client";
import { Everlock, type Link, anyServer, endpointOf, httpTest, linkTo } from "./client.js";
import { type Server, eventually, isFree } from "./servers.js";

const LONG = 120_000;

let server: Server;
let proxy: Link;
let everlock: Everlock;
before(async () => {
  server = await anyServer();
});
after(() => server.stop());
beforeEach(async () => {
  proxy = await linkTo(server);
  everlock = new Everlock({ endpoint: proxy.url, retry: false });
});
afterEach(() => proxy.stop());

const sent = (operation: string): Record<string, unknown>[] =>
  proxy.seen.filter(({ path }) => path === `/lock/${operation}`).map(({ body }) => body);

test("single requests with the step of an earlier acquisition change nothing", async () => {
  const lock = { key: "single", uuid: "mine", lease: LONG };
  const { step } = await everlock.acquire(lock);
  await everlock.release({ ...lock, step });
  const second = await everlock.acquire(lock);
  await assert.rejects(everlock.release({ ...lock, step }), NotHeldError);
  await assert.rejects(everlock.extend({ ...lock, step }), NotHeldError);
  await assert.rejects(everlock.acquire({ ...lock, step, downgrade: true }), NotHeldError);
  const extended = await everlock.extend({ ...lock, step: second.step });
  await everlock.release({ ...lock, step: extended.step });
  assert.ok(await isFree(server.url, "single"));
});

test("a single release with an outdated step reports the present one, and the lock stays", async () => {
  const { config, step } = await everlock.acquire({ key: "outdated", lease: LONG });
  await everlock.acquire(config);
  await assert.rejects(everlock.release({ ...config, step }), (error) => {
    return error instanceof EverlockError && error.code === "step_outdated" && !(error instanceof NotHeldError);
  });
  const refused = await everlock.release({ ...config, step, softFail: true });
  assert.ok(!refused.released && !(await isFree(server.url, "outdated")));
  await everlock.release({ ...config, step: refused.step });
  assert.ok(await isFree(server.url, "outdated"));
});

for (const [name, kind] of Object.entries({ plain: {}, also: { also: ["second"] }, permits: { permits: 2 } })) {
  httpTest(`a lock follows a step whose response was lost, and its late release is harmless: ${name}`, async () => {
    const options = { key: name, uuid: "mine", lease: LONG, ...kind };
    const lock = await everlock.lock(options);
    proxy.plan({ response: "reset" });
    await assert.rejects(lock.extend(LONG), UnavailableError);
    await lock.release();
    const releases = sent("release");
    assert.ok(releases.length >= 2 && (await isFree(server.url, name)));
    const next = await everlock.lock(options);
    const headers = { "content-type": "application/json" };
    await Promise.all(releases.map((body) => fetch(`${server.url}/lock/release`, { method: "POST", headers, body: JSON.stringify(body) })));
    await next.extend(LONG);
    await next.release();
  });
}

httpTest("a downgrade follows a step whose response was lost", async () => {
  const writer = await everlock.lock({ key: "downgrade", lease: LONG });
  proxy.plan({ response: "reset" });
  await assert.rejects(writer.extend(LONG), UnavailableError);
  await (await writer.downgrade()).release();
  assert.ok(sent("acquire").slice(1).every(({ step }) => typeof step === "string"));
  assert.ok(await isFree(server.url, "downgrade"));
});

httpTest("a release waits for a renewal in progress, and names its step", async () => {
  const { promise: isReleased, resolve } = deferred();
  let renewed: string | undefined;
  const client = new Everlock({
    endpoint: proxy.url,
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      if (url.endsWith("/extend")) {
        renewed = (await response.clone().json()).step;
        await isReleased;
      }
      return response;
    },
  });
  const lock = await client.lock({ key: "renewing", lease: 6_000 });
  await eventually("a renewal is executed", () => renewed !== undefined);
  const releasing = lock.release();
  resolve();
  await releasing;
  assert.deepEqual(sent("release").map(({ step }) => step), [renewed]);
});

function deferred(): { promise: Promise<void>; resolve: () => void } {
  const resolvers: (() => void)[] = [];
  const promise = new Promise<void>((resolve) => resolvers.push(resolve));
  return { promise, resolve: () => resolvers[0]?.() };
}

test("a program that passes on the whole response to its acquire names no step", async () => {
  const client = new Everlock({ endpoint: endpointOf(server), onWarning: () => {} });
  const extended = async (key: string): Promise<Acquired & Acquired["config"]> => {
    const granted = await client.acquire({ key, lease: LONG });
    const merged = { ...granted, ...granted.config };
    await client.extend(merged);
    return merged;
  };
  await client.release(await extended("merged"));
  assert.ok(await isFree(server.url, "merged"));
  const reader = await client.acquire({ ...(await extended("merged")), downgrade: true });
  assert.ok(reader.permit !== undefined);
});
