// The time limit, in the cases that testing/scenarios does not have.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type TestContext, after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type ClientOptions, FakeEverlock, type Lock, LockLostError, NotHeldError, UnavailableError } from "@everlock/client";
import { BESIDE_HUNG_NODES, Everlock, endpointOf, httpTest, isHttp } from "./client.js";
import { type Cluster, SOON, built, eventually, proxyBeside, proxyOver, singleProxy } from "./servers.js";

const [MINUTE, HOUR] = [60_000, 3_600_000];
const REACHED = { name: "LockLostError", code: "lost", reason: "time_limit", message: /time limit/ };
const wait = 3 * SOON;

let server: Cluster;
before(async () => {
  server = await proxyOver(1, built("everlock"), ["--node-timeout=10s"], ["--max-lease=12h"]);
});
after(() => server.stop());

function onBoth(name: string, play: (everlock: Everlock) => Promise<unknown>): void {
  test(`${name}, on a server and on the double`, async () => {
    await Promise.all([play(new Everlock({ endpoint: endpointOf(server) })), play(new FakeEverlock())]);
  });
}

// A client with the leases of its requests.
function recording(): { everlock: Everlock; leases: number[] } {
  const leases: number[] = [];
  const everlock = new Everlock({
    endpoint: endpointOf(server),
    fetch: (url, init) => {
      leases.push((JSON.parse(String(init.body)) as { lease: number }).lease);
      return fetch(url, init);
    },
  });
  return { everlock, leases };
}

async function fetchWithoutTiming(url: string, init: RequestInit): Promise<Response> {
  const response = await fetch(url, init);
  return Response.json(await response.json(), { status: response.status });
}

async function fetchSlowly(url: string, init: RequestInit): Promise<Response> {
  return sleep(1_600, await fetch(url, init));
}

async function awaitLimit(lock: Lock): Promise<void> {
  await eventually("the lock ends", () => lock.signal.aborted);
  await assert.rejects(lock.setTimeLimit(HOUR), REACHED);
  await assert.rejects(lock.release(), REACHED);
}

function minutesOf(lock: Lock): number {
  return Math.round(lock.remainingMs / (10 * MINUTE)) * 10;
}

onBoth("each kind ends at its limit", (everlock) => {
  const kinds = [{}, { also: ["other"] }, { shared: true }, { permits: 3, take: 2 }, { fifo: true }, { minHold: 4_000 }, { renew: false }];
  return Promise.all(kinds.map(async (kind, index) => {
    const key = `kind ${index}`;
    const lock = await everlock.lock({ key, ...kind, lease: HOUR, timeLimit: 4_000 });
    assert.ok(lock.remainingMs <= 4_000);
    await everlock.withLock({ key, wait }, () => assert.equal(lock.isHeld, false));
    await awaitLimit(lock);
  }));
});

onBoth("withLock passes on the reason and the result", (everlock) =>
  assert.rejects(everlock.withLock({ key: "hangs", timeLimit: 2_000 }, async (lock) => {
    await eventually("the lock ends", () => lock.signal.aborted);
    return 7;
  }), { ...REACHED, result: 7 }));

onBoth("a limit moves, but takes back no validity", async (everlock) => {
  await Promise.all([true, false].map(async (renew) => {
    const lock = await everlock.lock({ key: `later ${renew}`, lease: HOUR, timeLimit: MINUTE, renew });
    await lock.extend(2 * HOUR);
    assert.ok(lock.remainingMs <= MINUTE);
    await lock.setTimeLimit(30 * MINUTE);
    assert.equal(minutesOf(lock), 30);
    await lock.setTimeLimit(Infinity);
    assert.equal(minutesOf(lock), 60);
    await lock.setTimeLimit(10);
    assert.equal(minutesOf(lock), 60);
    await lock.release();
    await assert.rejects(lock.setTimeLimit(HOUR), NotHeldError);
  }));
  const unlimited = await everlock.lock({ key: "unlimited", lease: 5_000 });
  await unlimited.setTimeLimit(1_000);
  await awaitLimit(unlimited);
});

onBoth("the limit stays through conversions", async (everlock) => {
  const reader = await everlock.lock({ key: "converted", upgradable: true, lease: HOUR, timeLimit: 6_000 });
  const last = await (await reader.upgrade()).downgrade();
  assert.ok(last.remainingMs <= 6_000);
  await everlock.withLock({ key: "converted", wait }, () => assert.equal(last.isHeld, false));
  await awaitLimit(last);
});

test("a bad limit sends nothing", async () => {
  const { everlock: real, leases } = recording();
  await Promise.all([real, new FakeEverlock()].map(async (everlock) => {
    await using plain = await everlock.lock({ key: "plain", lease: HOUR });
    await using bounded = await everlock.lock({ key: "bounded", lease: HOUR, maxHold: HOUR });
    await using kept = await everlock.lock({ key: "kept", lease: HOUR, minHold: HOUR });
    const sent = leases.length;
    const calls = [
      ...[0, -1, 9, 10.5, Number.NaN].flatMap((timeLimit) =>
        [[everlock.lock({ key: "bad", timeLimit }), /at least 10/], [plain.setTimeLimit(timeLimit), /at least 10/]] as const),
      [everlock.lock({ key: "bad", timeLimit: MINUTE, maxHold: HOUR }), /maxHold/],
      [everlock.lock({ key: "bad", timeLimit: MINUTE, minHold: HOUR }), /minHold/],
      [bounded.setTimeLimit(MINUTE), /maxHold/],
      [kept.setTimeLimit(MINUTE), /minHold/],
    ] as const;
    await Promise.all(calls.map(([call, message]) => assert.rejects(call, { name: "InvalidRequestError", message })));
    assert.ok(everlock !== real || leases.length === sent);
  }));
});

test("no request reaches beyond the limit", async () => {
  const { everlock, leases } = recording();
  await using lock = await everlock.lock({ key: "leases", lease: HOUR, timeLimit: MINUTE });
  // The addon's requests are not recorded, but the server shows their leases.
  const note = async (): Promise<unknown> => isHttp || leases.push((await everlock.status({ key: "leases" })).remaining!);
  await note();
  await lock.setTimeLimit(2 * MINUTE);
  await note();
  await lock.setTimeLimit(2 * HOUR);
  await note();
  assert.deepEqual(leases.map((lease) => Math.ceil(lease / MINUTE)), [1, 2, 60]);
});

// A server that has lost the lock stores it again for the lease of the renewal, and its clock may be fast.
httpTest("a renewal beyond a closer limit keeps the reserve for clock drift", async () => {
  const { everlock, leases } = recording();
  const lease = 10 * HOUR;
  await using lock = await everlock.lock({ key: "reserve", lease });
  await lock.setTimeLimit(1_000);
  await lock.setTimeLimit(1_000);
  assert.equal(leases.length, 3);
  for (const asked of leases) {
    assert.ok(asked <= lease && asked - lock.remainingMs > lease / 110, `${asked} ms for a validity of ${lock.remainingMs} ms`);
  }
});

// Each renewal gets a longer lease on its way, as if it were executed late. testing/scenarios has a real stall.
function fetchLengthened(url: string, init: RequestInit): Promise<Response> {
  return fetch(url, url.endsWith("extend") ? { ...init, body: String(init.body).replace(/"lease":\d+/, `"lease":${HOUR}`) } : init);
}

httpTest("a late renewal keeps no kind of lock beyond its limit", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server), fetch: fetchLengthened });
  const kinds = [{}, { also: ["also late"] }, { shared: true }, { permits: 3 }, { minHold: 6_000 }, { uuid: "given" }];
  await Promise.all(kinds.map(async (kind, index) => {
    const [key, asked] = [`late ${index}`, performance.now()];
    const lock = await everlock.lock({ key, ...kind, lease: MINUTE, timeLimit: 6_000 });
    await everlock.withLock({ key, wait }, () => assert.ok(!lock.isHeld && performance.now() - asked > 5_900, key));
    await awaitLimit(lock);
  }));
});

httpTest("the release at the limit spares a later acquisition with the same uuid", async () => {
  const releases: Promise<Response>[] = [];
  const [other, options] = [new Everlock({ endpoint: endpointOf(server) }), { key: "successor", uuid: "host" }];
  const everlock = new Everlock({
    endpoint: endpointOf(server),
    fetch: (url, init) => {
      if (!url.endsWith("release")) {
        return fetch(url, init);
      }
      releases.push(other.acquire({ ...options, lease: HOUR }).then(() => fetch(url, init)));
      return releases.at(-1)!;
    },
  });
  await everlock.lock({ ...options, timeLimit: 2_000 });
  await eventually("the lock gets a release", () => releases.length > 0);
  await releases[0];
  assert.equal((await other.status(options)).locked, true);
});

test("many reports of progress at once share their renewals, and cause no warning", async (t) => {
  const { everlock, leases } = recording();
  const warnings = t.mock.method(process, "emitWarning");
  await using lock = await everlock.lock({ key: "reports", lease: HOUR, timeLimit: MINUTE });
  await Promise.all(Array.from({ length: 50 }, (_, index) => lock.setTimeLimit(index < 49 ? MINUTE : 30 * MINUTE)));
  assert.equal(minutesOf(lock), 30);
  assert.deepEqual([warnings.mock.callCount(), leases.length < 10], [0, true]);
});

test("the response to an earlier move does not outlast a later limit", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  await using lock = await everlock.lock({ key: "overtaken", lease: HOUR, timeLimit: MINUTE });
  // The addon's thread could otherwise have the first response before the second move. An invalid request follows both.
  server.pause(1);
  const moves = [lock.setTimeLimit(HOUR), lock.setTimeLimit(20 * MINUTE)];
  await assert.rejects(everlock.status({ key: "" }), { code: "invalid_request" }).finally(() => server.resume());
  await Promise.all(moves);
  assert.equal(minutesOf(lock), 20);
});

test("a release ends the wait for a move", async () => {
  const everlock = new Everlock({
    endpoint: endpointOf(server),
    timeoutMs: HOUR,
    fetch: async (url, init) => (url.endsWith("extend") ? sleep(HOUR, undefined as never, { signal: init.signal! }) : fetch(url, init)),
  });
  const lock = await everlock.lock({ key: "released", lease: HOUR });
  await Promise.all([assert.rejects(lock.setTimeLimit(HOUR), { name: "NotHeldError", message: /released/ }), lock.release()]);
});

httpTest("a grant that takes longer than the limit names the limit as its cause", async () => {
  const locking = new Everlock({ endpoint: endpointOf(server), fetch: fetchSlowly }).lock({ key: "slow", timeLimit: 1_500, wait: 0 });
  await assert.rejects(locking, { name: "UnavailableError", message: /longer than the time limit/ });
});

test("the wait does not count if a gateway removes Server-Timing", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server), fetch: fetchWithoutTiming });
  const { config } = await everlock.acquire({ key: "untimed", lease: HOUR });
  const waiting = everlock.lock({ key: "untimed", wait, lease: 9_000, timeLimit: 9_000 });
  await sleep(3_000);
  const freed = performance.now();
  await everlock.release(config);
  await awaitLimit(await waiting);
  assert.ok(performance.now() - freed > 8_000);
});

async function withLowMaximum(t: TestContext, options: Partial<ClientOptions>): Promise<void> {
  const low = await singleProxy("6s", "--node-timeout=10s");
  t.after(() => low.stop());
  const everlock = new Everlock({ endpoint: endpointOf(low), ...options });
  const above = await everlock.lock({ key: "above", timeLimit: 8_000 });
  const below = await everlock.lock({ key: "below", timeLimit: 5_000 });
  const unrenewed = await everlock.lock({ key: "unrenewed", timeLimit: 5_000, renew: false });
  await Promise.all([below.setTimeLimit(9_000), unrenewed.setTimeLimit(9_000)]);
  await Promise.all([awaitLimit(above), awaitLimit(below)]);
}

test("it works with a low maximum lease", (t) => withLowMaximum(t, {}));

for (const [source, hidden] of Object.entries({ "the field of a refusal": "whole number", "the message of a proxy of 0.10.0": "maxLease" })) {
  httpTest(`${source} is enough to learn the maximum lease`, (t) => withLowMaximum(t, {
    async fetch(url, init) {
      const response = await fetch(url, init);
      return new Response((await response.text()).replace(hidden, "other"), response);
    },
  }));
}

httpTest("it is moved on another proxy, and in an outage", async () => {
  const first = await proxyBeside(server);
  let isDown = false;
  const everlock = new Everlock({
    endpoint: `${first.url},${server.url}`,
    fetch: (url, init) => (isDown ? Promise.reject(new TypeError("fetch failed")) : fetch(url, init)),
  });
  const lock = await everlock.lock({ key: "outage", lease: HOUR, timeLimit: 20_000 });
  await first.stop();
  await lock.setTimeLimit(30_000);
  isDown = true;
  await assert.rejects(lock.setTimeLimit(HOUR), { name: "UnavailableError", message: /the time limit has moved/ });
  isDown = false;
  await eventually("a renewal follows the new limit", () => lock.remainingMs > MINUTE);

  await everlock.revoke({ key: "outage" });
  await assert.rejects(lock.setTimeLimit(HOUR), (error) => error instanceof LockLostError && error.reason === undefined);
});

test("fifty unequal clients take turns beside a dead node, with each request on another proxy", async (t) => {
  const cluster = await proxyOver(3, built("everlock"));
  const proxies = [cluster, await proxyBeside(cluster)];
  t.after(() => Promise.all(proxies.map((proxy) => proxy.stop())));
  cluster.pause(1);
  let requests = 0;
  const rotating = (url: string, init: RequestInit): Promise<Response> => fetch(url.replace(cluster.url, proxies[(requests += 1) % 2]!.url), init);
  const last = new Map<string, Lock>();
  await Promise.all(Array.from({ length: 50 }, async (_, index) => {
    const [key, timeLimit] = [`turn ${index % 5}`, 2_000 + index * 20];
    const everlock = new Everlock({ endpoint: endpointOf(cluster), fetch: rotating, ...BESIDE_HUNG_NODES });
    const lock = await everlock.lock({ key, wait: 2 * wait, lease: 2_000 + index * 5_000, timeLimit });
    assert.ok(!(last.get(key)?.isHeld === true && lock.isHeld), "the lock has two holders");
    last.set(key, lock);
    // On a busy machine, a holder may lose its lock. It must not keep it.
    await Promise.allSettled([index % 2 === 0 && lock.setTimeLimit(timeLimit), index % 3 > 0 && lock.release()]);
  }));
});

httpTest("the double follows fake timers, also in an outage", async (t) => {
  t.mock.timers.enable({ apis: ["Date", "setTimeout"] });
  const everlock = new FakeEverlock();
  const lock = await everlock.lock({ key: "k", timeLimit: 2 * HOUR });
  t.mock.timers.tick(HOUR);
  everlock.setUnavailable();
  await assert.rejects(lock.setTimeLimit(3 * HOUR), UnavailableError);
  t.mock.timers.tick(3 * HOUR - 1);
  assert.equal(lock.remainingMs, 1);
  const told = once(lock.signal, "abort");
  t.mock.timers.tick(1);
  await told;
  assert.throws(() => lock.throwIfLost(), REACHED);
});
