// Aborted calls end at once, and leave no lock behind.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { LockLostError } from "@everlock/client";
import { Everlock, type Link, httpTest, isHttp, linkTo } from "./client.js";
import { PASS, refuse } from "./faults.js";
import { type Server, SOON, clusterProxy, eventually, isFree } from "./servers.js";

let server: Server;
let proxy: Link;
let everlock: Everlock;
before(async () => {
  server = await clusterProxy(...(isHttp ? [] : ["--node-timeout=10s"]));
});
after(async () => {
  await server.stop();
});
beforeEach(async () => {
  proxy = await linkTo(server);
  everlock = new Everlock({ endpoint: proxy.url, retry: { baseDelayMs: 10 } });
});
afterEach(async () => {
  proxy.always(() => PASS);
  await everlock.settled();
  // Late releases are not requests of the next test.
  await proxy.stop();
});

// The signal of another lock has such a reason.
class GivenUp extends LockLostError {
  constructor() {
    super("given up", undefined);
  }
}

// Aborts a call after this many milliseconds. Returns whether this ended the call.
async function aborted(after: number | (() => Promise<void>), call: (signal: AbortSignal) => Promise<unknown>): Promise<boolean> {
  const controller = new AbortController();
  const reason = new GivenUp();
  const outcome = call(controller.signal).then(() => undefined, (error: unknown) => error);
  if (typeof after === "function") {
    await after();
  } else if (after > 0) {
    await sleep(after);
  }
  controller.abort(reason);
  const started = performance.now();
  const error = await outcome;
  assert.ok(performance.now() - started < SOON / 4, "the call ends at once");
  assert.ok(error === undefined || error === reason, String(error));
  return error === reason;
}

test("after the signal was aborted, only releases are sent", async () => {
  const signal = AbortSignal.abort(new GivenUp());
  const { config } = await everlock.acquire({ key: "k", lease: 60_000 });
  proxy.seen.length = 0;
  await assert.rejects(everlock.acquire({ key: "k", signal }), GivenUp);
  await assert.rejects(everlock.lock({ key: "k", signal }), GivenUp);
  await assert.rejects(everlock.extend({ ...config, extendBy: 1, signal }), GivenUp);
  await assert.rejects(everlock.status({ key: "k", signal }), GivenUp);
  await assert.rejects(everlock.withLock({ key: "k", signal }, () => assert.fail("it runs")), GivenUp);
  await assert.rejects(everlock.release({ ...config, signal }), GivenUp);
  await everlock.settled();
  if (isHttp) {
    assert.deepEqual(proxy.seen.map(({ path }) => path), ["/lock/release"]);
  }
  assert.ok(await isFree(server.url, "k"));
});

test("a release that is aborted at any moment releases the lock", async () => {
  const faults = { fast: PASS, slow: { slow: 20 }, lost: { response: "reset" }, refused: refuse(503, "draining") } as const;
  let ended = 0;
  for (const [name, fault] of Object.entries(faults)) {
    for (const after of [0, 2, 5, 10]) {
      const { config } = await everlock.acquire({ key: `release-${name}-${after}`, lease: 60_000 });
      proxy.plan(fault);
      ended += Number(await aborted(after, (signal) => everlock.release({ ...config, signal })));
      await everlock.settled();
      assert.ok(await isFree(server.url, config.key), config.key);
    }
  }
  // Without the delays of HTTP, only an abort at once is sure to come first.
  assert.ok(ended > (isHttp ? 4 : 3), `only ${ended} were aborted before their end`);
});

test("an acquire that is aborted at any moment leaves no lock behind", async () => {
  const faults = { fast: PASS, slow: { slow: 20 }, late: { late: 200 }, lost: { response: "reset" } } as const;
  let ended = 0;
  const keys: string[] = [];
  for (const [name, fault] of Object.entries(faults)) {
    proxy.always(({ path }) => (path === "/lock/acquire" ? fault : PASS));
    for (let after = 0; after <= 24; after += 3) {
      const key = `acquire-${name}-${after}`;
      keys.push(key);
      ended += Number(await aborted(after, async (signal) => {
        await everlock.release((await everlock.acquire({ key, lease: 60_000, signal })).config);
      }));
    }
  }
  await everlock.settled();
  assert.ok(ended > (isHttp ? 10 : 3), `only ${ended} were aborted before their end`);
  for (const key of keys) {
    await eventually(`${key} is free`, () => isFree(server.url, key));
  }
});

httpTest("an aborted acquire that arrives seconds after its first releases leaves no lock behind", async () => {
  proxy.plan({ late: 4_000 });
  const sent = () => eventually("the request is sent", () => proxy.seen.length > 0);
  assert.ok(await aborted(sent, (signal) => everlock.acquire({ key: "delayed", lease: 60_000, wait: 0, signal })));
  await eventually("the server grants the lock", async () => (await everlock.status({ key: "delayed" })).locked);
  await eventually("the lock is free", () => isFree(server.url, "delayed"));
});

test("a lock is kept if an earlier acquire with the same uuid was aborted", async () => {
  const options = { key: "again", uuid: "mine", lease: 60_000 };
  proxy.plan({ late: 50 });
  assert.ok(await aborted(isHttp ? 20 : 0, (signal) => everlock.acquire({ ...options, signal })));
  await everlock.acquire(options);
  // The undo of the first acquire would take this long.
  await sleep(1_400);
  assert.equal(await isFree(server.url, "again"), false);
  await everlock.release(options);
});

test("an aborted waiter does not get the lock", async () => {
  const holder = await everlock.acquire({ key: "waited", lease: 60_000 });
  for (const fifo of [false, true]) {
    for (const after of [0, 5, 50, 250]) {
      const wait = { key: "waited", lease: 60_000, retryAttempts: 100, retryDelay: 100, fifo };
      assert.ok(await aborted(after, (signal) => everlock.acquire({ ...wait, signal })));
    }
  }
  await everlock.settled();
  await everlock.release(holder.config);
  await eventually("the lock is free", () => isFree(server.url, "waited"));
});

httpTest("an aborted waiter leaves no lock behind, even if the server does not notice the disconnect", async () => {
  const holder = await everlock.acquire({ key: "unnoticed", lease: 60_000 });
  proxy.always(({ path }) => (path === "/lock/acquire" ? { late: 0 } : PASS));
  // The server must still wait when the first releases are over, also on a busy machine.
  const [controller, requests] = [new AbortController(), proxy.seen.length];
  const waiting = everlock.acquire({ key: "unnoticed", lease: 60_000, wait: 8_000, signal: controller.signal });
  await eventually("the request is sent", () => proxy.seen.length > requests);
  controller.abort(new GivenUp());
  await assert.rejects(waiting, GivenUp);
  await everlock.settled();
  await everlock.release(holder.config);
  await eventually("the server grants the lock", async () => (await everlock.status({ key: "unnoticed" })).locked);
  await eventually("the lock is free", () => isFree(server.url, "unnoticed"));
});

httpTest("an abort ends the pause before a retry", async () => {
  proxy.always(() => refuse(429, "too_many_requests", { "retry-after": "20" }));
  let refusals = 0;
  const client = new Everlock({
    endpoint: proxy.url,
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      const body = await response.text();
      refusals += 1;
      return new Response(body, response);
    },
  });
  const pause = (count: number) => async () => {
    await eventually("the refusal has arrived", () => Promise.resolve(refusals === count));
    await sleep(10);
  };
  assert.ok(await aborted(pause(1), (signal) => client.acquire({ key: "k", signal })));
  assert.ok(await aborted(pause(2), (signal) => client.extend({ key: "k", uuid: "u", extendBy: 1, signal })));
  await client.settled();
  assert.equal(proxy.seen.filter(({ body }) => body["key"] === "k").length, 2, "there is nothing to release");
});

test("withLock either runs its routine or is aborted", async () => {
  for (const after of [0, 2, 4, 8, 16]) {
    const key = `with-${after}`;
    let ran = false;
    const ended = await aborted(after, (signal) => everlock.withLock({ key, lease: 60_000, signal }, () => {
      ran = true;
    }));
    assert.notEqual(ended, ran);
  }
  await everlock.settled();
  for (const after of [0, 2, 4, 8, 16]) {
    await eventually("the lock is free", () => isFree(server.url, `with-${after}`));
  }
});

test("the signal of withLock ends neither work that runs nor its lock", async () => {
  const controller = new AbortController();
  const result = await everlock.withLock({ key: "working", lease: 60_000, signal: controller.signal }, async (lock) => {
    controller.abort();
    await sleep(100);
    await everlock.settled();
    return [lock.signal.aborted, await isFree(server.url, "working")];
  });
  assert.deepEqual(result, [false, false]);
  assert.ok(await isFree(server.url, "working"));
});
