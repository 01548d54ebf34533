// The renewal, release and loss of locks.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  ContendedError,
  EverlockError,
  InvalidRequestError,
  Lock,
  LockLostError,
  NotHeldError,
  UnavailableError,
} from "@everlock/client";
import { Everlock, type Link, anyServer, endpointOf, httpTest, isHttp, linkTo } from "./client.js";
import { type Fault, PASS, respond } from "./faults.js";
import { type Server, eventually, isFree } from "./servers.js";

// Long enough for a busy machine to renew the lease in time.
const LEASE = 3_000;

let server: Server;
let proxy: Link;
let everlock: Everlock;
let failures: EverlockError[] = [];
before(async () => {
  server = await anyServer();
  proxy = await linkTo(server);
});
after(async () => {
  await proxy.stop();
  await server.stop();
});
afterEach(async () => {
  // Releases in the background are not requests of the next test.
  proxy.mend();
  await everlock.settled();
});
beforeEach(() => {
  proxy.mend();
  proxy.seen.length = 0;
  failures = [];
  everlock = new Everlock({
    endpoint: proxy.url,
    retry: { baseDelayMs: 10 },
    onReleaseFailure: (error) => failures.push(error),
  });
});

const onVerb = (verb: string, fault: Fault) => (seen: { path: string }) => (seen.path === `/lock/${verb}` ? fault : PASS);
const times = (verb: string): number => proxy.seen.filter((seen) => seen.path === `/lock/${verb}`).length;

// Only requests over HTTP are counted.
function assertTimes(verb: string, expected: number, message?: string): void {
  if (isHttp) {
    assert.equal(times(verb), expected, message);
  }
}

test("withLock returns the result of its routine and releases the lock", async () => {
  const result = await everlock.withLock({ key: "result" }, async (lock) => {
    assert.ok(lock instanceof Lock && lock.isHeld && !lock.signal.aborted);
    assert.ok(lock.fencingToken > 0 && lock.remainingMs > 0 && lock.expiresAt.getTime() > Date.now());
    assert.equal(await isFree(server.url, "result"), false);
    return 42;
  });
  assert.equal(result, 42);
  assert.ok(await isFree(server.url, "result"));
});

test("withLock does not run its routine without the lock", async () => {
  const { config } = await everlock.acquire({ key: "taken", lease: 60_000 });
  const run = everlock.withLock({ key: "taken", retryAttempts: 0, softFail: true }, () => assert.fail("it runs"));
  await assert.rejects(run, ContendedError);
  await everlock.release(config);
});

test("withLock rejects with the error of its routine, even if the release fails", async () => {
  const error = new Error("the routine's own");
  const fail = (): never => {
    throw error;
  };
  await assert.rejects(everlock.withLock({ key: "throws" }, fail), error);
  await assert.rejects(everlock.withLock({ key: "throws" }, async () => fail()), error);
  assert.ok(await isFree(server.url, "throws"));
  assert.equal(failures.length, 0);
  await assert.rejects(everlock.withLock({ key: "throws" }, () => {
    proxy.cut("release");
    fail();
  }), error);
  assert.ok(failures[0] instanceof UnavailableError);
});

test("withLock returns the result of its routine even if the release fails", async () => {
  const result = await everlock.withLock({ key: "unreleased" }, () => {
    proxy.cut("release");
    return "done";
  });
  assert.equal(result, "done");
  assert.equal(failures.length, 1);
});

test("await using releases the lock, and does not replace an error of its block", async () => {
  const error = new Error("the block's own");
  await assert.rejects(async () => {
    await using lock = await everlock.lock({ key: "block" });
    proxy.cut("release");
    assert.ok(lock.isHeld);
    throw error;
  }, error);
  assert.equal(failures.length, 1);
  proxy.mend();
  let outside: Lock;
  {
    await using lock = await everlock.lock({ key: "block-2" });
    outside = lock;
  }
  assert.ok(!outside.isHeld && outside.remainingMs === 0 && !outside.signal.aborted);
  assert.ok(await isFree(server.url, "block-2"));
});

test("release may be called twice, also at once", async () => {
  const lock = await everlock.lock({ key: "twice" });
  await Promise.all([lock.release(), lock.release()]);
  await lock.release();
  assertTimes("release", 1);
});

test("a lock is renewed as long as it is held, even if responses are lost", async () => {
  proxy.always(({ path }) => (path === "/lock/extend" && times("extend") % 2 === 1 ? { response: "reset" } : PASS));
  await everlock.withLock({ key: "renewed", lease: LEASE }, async (lock) => {
    await sleep(LEASE * 1.2);
    lock.throwIfLost();
    assert.equal(await isFree(server.url, "renewed"), false);
  });
  const extensions = times("extend");
  assert.ok(!isHttp || extensions >= 3, `${extensions} extensions`);
  await sleep(LEASE / 2);
  assertTimes("extend", extensions, "no extension after the release");
  assert.ok(await isFree(server.url, "renewed"));
});

httpTest("renewals whose responses are lost do not add up", async () => {
  proxy.always(onVerb("extend", { response: "reset" }));
  const lock = await everlock.lock({ key: "once", lease: LEASE });
  await sleep(LEASE * 0.8);
  assert.ok(times("extend") >= 2);
  // Simulates a holder that was killed.
  proxy.always(() => respond(503));
  const other = await new Everlock({ endpoint: endpointOf(server) }).acquire({ key: "once", wait: 0, softFail: true });
  assert.ok(!other.acquired && other.retryAfter! <= LEASE, `${JSON.stringify(other)}`);
  await assert.rejects(lock.release(), EverlockError);
});

test("a lock that can't be renewed is lost before another client acquires it", async () => {
  const lock = await everlock.lock({ key: "cut", lease: 1_000 });
  proxy.cut("extend");
  const direct = new Everlock({ endpoint: endpointOf(server) });
  const next = direct.acquire({ key: "cut", retryAttempts: 400, retryDelay: 50 });
  const lost = new Promise<void>((resolve) => lock.signal.addEventListener("abort", () => resolve()));
  // After a stall of this process, the response may be read before the timers that were due earlier.
  const granted = next.then(() => (lock.isHeld ? "both" : sleep(1, "next")));
  const first = await Promise.race([lost.then(() => "lost"), granted]);
  assert.equal(first, "lost");
  assert.ok(lock.signal.reason instanceof LockLostError);
  assert.ok(lock.signal.reason.cause instanceof UnavailableError);
  assert.ok(!lock.isHeld && lock.remainingMs === 0);
  assert.throws(() => lock.throwIfLost(), LockLostError);
  await assert.rejects(lock.release(), LockLostError);
  const { config } = await next;
  await direct.release(config);
});

test("a time limit that is moved in an outage takes effect afterwards", async () => {
  const lock = await everlock.lock({ key: "moved", lease: 120_000, timeLimit: 15_000 });
  proxy.cut("extend");
  await assert.rejects(lock.setTimeLimit(3_600_000), { name: "UnavailableError", message: /the time limit has moved/ });
  proxy.mend();
  await eventually("a renewal follows the new limit", () => lock.remainingMs > 60_000);
  await lock.release();
});

test("withLock reports a lock that was lost during its routine, with the result", async () => {
  const thief = new Everlock({ endpoint: endpointOf(server) });
  const run = everlock.withLock({ key: "stolen", lease: LEASE }, async (lock) => {
    const lost = new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    await thief.release({ key: lock.key, uuid: lock.uuid });
    await thief.acquire({ key: lock.key, lease: 60_000, uuid: "thief" });
    await lost;
    return "done all the same";
  });
  await assert.rejects(run, (error: LockLostError) => {
    return error instanceof LockLostError && error.result === "done all the same";
  });
  // The lock of the thief was not released.
  assert.equal(await isFree(server.url, "stolen"), false);
});

test("withLock reports a loss that only the release notices", async () => {
  const run = everlock.withLock({ key: "found", lease: 60_000 }, async (lock) => {
    await new Everlock({ endpoint: endpointOf(server) }).release({ key: lock.key, uuid: lock.uuid });
  });
  await assert.rejects(run, LockLostError);
});

test("without renewal, a lock ends unless it is extended", async () => {
  const lock = await everlock.lock({ key: "by-hand", lease: 2_000, renew: false });
  await lock.extend(60_000);
  assert.ok(lock.remainingMs > 55_000);
  assertTimes("extend", 1);
  await lock.release();
  const short = await everlock.lock({ key: "short", lease: 2_000, renew: false });
  await eventually("it is lost", () => short.signal.aborted);
  await assert.rejects(short.extend(1_000), LockLostError);
  assertTimes("extend", 1);
});

httpTest("the validity is not counted from the arrival of a late response", async () => {
  proxy.plan({ slow: 1_500 });
  const lock = await everlock.lock({ key: "slow", lease: 2_000, renew: false });
  // Little of the lease was left, so the client acquired the same lock again.
  assert.equal(times("acquire"), 2);
  assert.equal(proxy.seen[0]!.body["uuid"], proxy.seen[1]!.body["uuid"]);
  assert.ok(lock.isHeld);
  await lock.release();
  // The validity is counted from when the request was sent.
  proxy.plan({ slow: 1_000 });
  const long = await everlock.lock({ key: "slow", lease: 20_000, renew: false });
  assert.ok(long.remainingMs <= 19_000, `${long.remainingMs} ms`);
  await long.release();
});

test("waiting for the lock does not shorten its lease", async () => {
  const holder = await everlock.acquire({ key: "queue", lease: 60_000 });
  setTimeout(() => void everlock.release(holder.config), 1_500);
  const lock = await everlock.lock({ key: "queue", lease: 2_000, retryAttempts: 200, retryDelay: 100, renew: false });
  assertTimes("acquire", 2, "one by the holder, one by the waiter");
  assert.ok(lock.isHeld);
  await lock.release();
});

test("a lock stays for `minHold`, even if it is released earlier", async () => {
  const started = performance.now();
  const result = await everlock.withLock({ key: "stays", lease: 60_000, minHold: LEASE }, () => "done");
  assert.equal(result, "done");
  const lock = await everlock.lock({ key: "stays", retryAttempts: 400, retryDelay: 50 });
  assert.ok(performance.now() - started >= LEASE - 10, `free after ${performance.now() - started} ms`);
  await lock.release();
});

test("a lock that is released within `minHold` ends without a loss", async () => {
  const lock = await everlock.lock({ key: "ends", minHold: 31 * 86_400_000 });
  assert.ok(lock.remainingMs <= 10_000);
  await lock.release();
  assert.ok(!lock.isHeld && lock.remainingMs === 0 && !lock.signal.aborted);
  await assert.rejects(lock.extend(60_000), NotHeldError);
  assert.equal(await isFree(server.url, "ends"), false);
  const { finished, remaining } = await everlock.status({ key: "ends" });
  assert.ok(finished && remaining! > 30 * 86_400_000);
  assert.equal(failures.length, 0);
});

test("a lock that is held for longer than `minHold` is renewed by its lease, and released", async () => {
  await everlock.withLock({ key: "longer", lease: LEASE, minHold: LEASE + 500 }, async (lock) => {
    await sleep(LEASE * 1.5);
    lock.throwIfLost();
    assert.ok(lock.remainingMs <= LEASE);
  });
  const leases = proxy.seen.filter(({ path }) => path === "/lock/extend").map(({ body }) => body["lease"]);
  assert.deepEqual(new Set(leases), new Set(isHttp ? [LEASE] : []));
  const left = proxy.seen.filter(({ path }) => path === "/lock/extend").map(({ body }) => Number(body["validFor"]));
  assert.ok(left.every((time) => time > 0 && time < LEASE), `renewals state the rest of the validity: ${left.join()}`);
  assert.ok(await isFree(server.url, "longer"));
});

httpTest("the lease covers `minHold` if the server ignores that", async () => {
  const earlier = new Everlock({
    endpoint: proxy.url,
    fetch: (url, init) => fetch(url, { ...init, body: String(init.body).replace(/,"minHold":\d+/, "") }),
  });
  await earlier.withLock({ key: "ignored", wait: 0, minHold: 60_000 }, () => {});
  assert.equal(times("release"), 0);
  assert.ok((await everlock.status({ key: "ignored" })).remaining! > 30_000);
});

test("a waiter keeps its place from one acquire to the next", async () => {
  const holder = await everlock.lock({ key: "place" });
  const options = { key: "place", fifo: true, keepPlace: true, softFail: true, wait: 0 } as const;
  const [first, second] = [await everlock.acquire(options), await everlock.acquire(options)];
  assert.ok(!first.acquired && !second.acquired);
  await holder.release();
  assert.equal((await everlock.acquire({ ...options, place: second.place })).acquired, false);
  assert.equal((await everlock.acquire({ ...options, place: first.place })).acquired, true);
});

test("an invalid `minHold` or lease is an error before the lock is acquired", async () => {
  for (const [options, field] of [
    [{ minHold: Number.NaN }, "minHold"],
    [{ minHold: -1 }, "minHold"],
    [{ maxHold: 0 }, "maxHold"],
    [{ minHold: 60_000, lease: 0.5 }, "lease"],
    [{ minHold: 60_000, lease: 1 }, "lease"],
  ] as const) {
    await assert.rejects(everlock.lock({ key: "invalid", ...options }), (error: Error) => {
      return error instanceof InvalidRequestError && error.message.startsWith(`${field} `);
    });
  }
  assert.equal(proxy.seen.length, 0);
});
