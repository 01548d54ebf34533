// What docs/guides/switching.md says about redis-semaphore. Each row of its table runs on both
// libraries, which use the same servers.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { SOON, eventually } from "../servers.mjs";
import { LONG, MINUTE, SHORT, aborted, deploy, importExample, node, page, printed, shared, test, three } from "./deployments.mjs";
import { addon, load, rowsOf } from "./pages.mjs";

const { ContendedError, LockLostError, UnavailableError } = addon;
const library = load("redis-semaphore");
const { LostLockError, MultiSemaphore, Mutex, RedlockMultiSemaphore, RedlockMutex, RedlockSemaphore, Semaphore, TimeoutError } = library;
const { withBothPermits } = await importExample("both-permits.js");

const [down, flushed] = await Promise.all([deploy(1), deploy(1)]);
await down.servers[0].kill();
const { everlock, plain, clients: [redis] } = shared;

/** Options for one attempt at a lock that outlasts the tests. */
const ONCE = { lockTimeout: LONG, acquireTimeout: SOON, acquireAttemptsLimit: 1 };

/** The time at which a key expires. Redis 6 has no command for that. */
const END = "local now = redis.call('time') return now[1] * 1000 + now[2] / 1000 + redis.call('pttl', KEYS[1])";

/** Makes one attempt, and returns whether it has got the lock. */
function tryLock(options, client = everlock) {
  return client.lock({ lease: LONG, wait: 0, ...options }).then(() => true, (error) => {
    assert.ok(error instanceof ContendedError, error);
    return false;
  });
}

/** Makes one attempt for each size with each library, and checks which of them succeed. */
async function grants([size, ...sizes], [isGranted, ...rest], old, options, client = everlock) {
  assert.deepEqual([await old(size).tryAcquire(), await tryLock(options(size), client)], [isGranted, isGranted]);
  if (sizes.length > 0) {
    await grants(sizes, rest, old, options, client);
  }
}

function areFree(key, expected) {
  return grants([1], [expected], () => new Mutex(redis, key, ONCE), () => ({ key }));
}

/** Waits for the mutex of each library. */
async function take(key, oldOptions = {}, options = {}) {
  const old = new Mutex(redis, key, { lockTimeout: LONG, acquireTimeout: SOON, retryInterval: 100, ...oldOptions });
  return await Promise.all([old.acquire().then(() => old), everlock.lock({ key, lease: LONG, wait: SOON, ...options })]);
}

/** The milliseconds that remain for the mutex of each library on the server. */
function remaining(key) {
  return Promise.all([redis.pttl(`mutex:${key}`), redis.pttl(`Evermind:anonymous:${key}`)]);
}

/** Takes both mutexes away from their holders, and returns these and what they were told. */
async function lose(key) {
  const errors = [];
  const onLockLost = (error) => (errors[0] = error);
  const [old, lock] = await take(key, { refreshInterval: 200, onLockLost }, { lease: 3 * SHORT });
  lock.signal.addEventListener("abort", () => (errors[1] = lock.signal.reason));
  await Promise.all([redis.del(`mutex:${key}`), everlock.revoke({ key })]);
  await eventually("both holders are told", () => errors[0] && errors[1]);
  return { old, lock, errors };
}

async function timeOf(call) {
  const began = performance.now();
  await call();
  return performance.now() - began;
}

// The key of each test is its row without backticks. It gets a name for its lock.
const ROWS = {
  "new Mutex(redis, key).acquire() | lock({ key })": async (key) => {
    await Promise.all([new Mutex(redis, key, ONCE).acquire(), everlock.lock({ key })]);
    await areFree(key, false);
  },
  "new Semaphore(redis, key, limit).acquire() | lock({ key, permits: limit })": (key) =>
    grants([1, 1, 1], [true, true, false], () => new Semaphore(redis, key, 2, ONCE), () => ({ key, permits: 2 })),
  "new MultiSemaphore(redis, key, limit, n).acquire() | lock({ key, permits: limit, take: n })": (key) =>
    grants([3, 3, 2, 1], [true, false, true, false], (n) => new MultiSemaphore(redis, key, 5, n, ONCE), (n) => ({ key, permits: 5, take: n })),
  "RedlockMutex, RedlockSemaphore, RedlockMultiSemaphore | the same calls, with one URL for each client": async (key) => {
    const [two, five] = [`${key} two`, `${key} five`];
    const { clients, everlock: quorum } = three;
    await Promise.all([
      grants([1, 1], [true, false], () => new RedlockMutex(clients, key, ONCE), () => ({ key }), quorum),
      grants([1, 1, 1], [true, true, false], () => new RedlockSemaphore(clients, two, 2, ONCE), () => ({ key: two, permits: 2 }), quorum),
      grants([3, 3, 2], [true, false, true], (n) => new RedlockMultiSemaphore(clients, five, 5, n, ONCE), (n) => ({ key: five, permits: 5, take: n }), quorum),
    ]);
  },
  "release() | lock.release()": async (key) => {
    await Promise.all((await take(key)).map((lock) => lock.release()));
    await areFree(key, true);
  },
  "isAcquired | lock.isHeld": async (key) => {
    const [old, lock] = await take(key);
    assert.deepEqual([old.isAcquired, lock.isHeld], [true, true]);
    await Promise.all([old.release(), lock.release()]);
    assert.deepEqual([old.isAcquired, lock.isHeld], [false, false]);
  },
  "tryAcquire() | lock(options), which rejects with a ContendedError in place of false": async (key) => {
    await take(key);
    // With their defaults, both wait.
    const [old, next] = await Promise.all([
      timeOf(async () => assert.equal(await new Mutex(redis, key, { retryInterval: 200 }).tryAcquire(), false)),
      timeOf(() => assert.rejects(everlock.lock({ key }), ContendedError)),
    ]);
    assert.ok(old > 9_900 && next > 4_500, `${old} and ${next} ms`);
  },
  "acquire(signal) | lock({ key, signal })": async (key) => {
    await take(key);
    const signal = AbortSignal.timeout(300);
    const calls = [new Mutex(redis, key, { acquireTimeout: SOON }).acquire(signal), everlock.lock({ key, wait: SOON, signal })];
    await Promise.all(calls.map((call) => assert.rejects(call, (error) => error === signal.reason)));
  },
  "acquireTimeout | wait": async (key) => {
    const held = await take(key);
    const times = await Promise.all([
      timeOf(() => assert.rejects(new Mutex(redis, key, { acquireTimeout: 1_000 }).acquire(), TimeoutError)),
      timeOf(() => assert.rejects(everlock.lock({ key, wait: 1_000 }), ContendedError)),
    ]);
    assert.ok(Math.min(...times) > 950, `${times} ms`);
    await Promise.all([take(key), sleep(300).then(() => Promise.all(held.map((lock) => lock.release())))]);
  },
  "acquireAttemptsLimit: 1 | wait: 0": (key) => attempts(key, 1, { acquireAttemptsLimit: 1 }, { wait: 0 }),
  "acquireAttemptsLimit: n, retryInterval | retryAttempts: n - 1, retryDelay": async (key) => {
    const times = await attempts(key, 3, { acquireAttemptsLimit: 3, retryInterval: 800 }, { retryAttempts: 2, retryDelay: 800 });
    assert.ok(Math.min(...times) > 1_500, `${times} ms`);
  },
  "lockTimeout | lease": async (key) => {
    await take(key, { lockTimeout: 3 * MINUTE }, { lease: 3 * MINUTE });
    assert.deepEqual((await remaining(key)).map((time) => Math.ceil(time / MINUTE)), [3, 3]);
  },
  "refreshInterval | no option: a lock is renewed after a third of its lease": async (key) => {
    const [lease, began] = [24_000, performance.now()];
    const held = await take(key, { lockTimeout: lease, refreshInterval: lease / 3 }, { lease });
    const ends = () => Promise.all([`mutex:${key}`, `Evermind:anonymous:${key}`].map((name) => redis.eval(END, 1, name)));
    const first = await ends();
    await sleep(lease / 3 - (performance.now() - began));
    // A renewal moves the end by the time that has passed.
    const moves = await eventually("both locks are renewed", async () => {
      const times = (await ends()).map((end, index) => end - first[index]);
      return times.every((time) => time > 1_000) && times;
    });
    await Promise.all(held.map((lock) => lock.release()));
    assert.ok(moves.every((time) => time > lease / 6 && time < lease * 0.75), `${moves} ms`);
  },
  "refreshInterval: 0 | renew: false": async (key) => {
    const [, lock] = await take(key, { lockTimeout: SHORT, refreshInterval: 0 }, { lease: SHORT, renew: false });
    await take(key);
    assert.equal(lock.isHeld, false);
  },
  "onLockLost | a listener for abort on lock.signal": async (key) => {
    const { old, lock } = await lose(key);
    assert.deepEqual([old.isAcquired, lock.isHeld], [false, false]);
    await old.release();
    await assert.rejects(lock.release(), LockLostError);
  },
  "identifier with acquiredExternally | the config from acquire, for extend and release of any client": async (key) => {
    const first = new Mutex(redis, key, { lockTimeout: MINUTE, refreshInterval: 0 });
    const [, grant] = await Promise.all([first.acquire(), everlock.acquire({ key, lease: MINUTE })]);
    const second = new Mutex(redis, key, { lockTimeout: LONG, identifier: first.identifier, acquiredExternally: true });
    const [other, config] = [shared.native(), JSON.parse(JSON.stringify(grant.config))];
    await Promise.all([second.acquire(), other.extend({ ...config, lease: LONG })]);
    assert.ok(Math.min(...await remaining(key)) > MINUTE);
    await Promise.all([second.release(), other.release(config)]);
    await areFree(key, true);
  },
  "TimeoutError | ContendedError": async (key) => {
    await take(key);
    await assert.rejects(new Mutex(redis, key, ONCE).acquire(), TimeoutError);
    await assert.rejects(everlock.lock({ key, wait: 100 }), (error) => error instanceof ContendedError && !(error instanceof addon.TimeoutError));
  },
  "LostLockError | LockLostError": async (key) => {
    const { errors } = await lose(key);
    assert.ok(errors[0] instanceof LostLockError && errors[1] instanceof LockLostError);
  },
  "an error of ioredis in an outage | UnavailableError": async (key) => {
    await assert.rejects(new Mutex(down.clients[0], key, ONCE).acquire(), { name: "MaxRetriesPerRequestError" });
    await assert.rejects(down.everlock.lock({ key, wait: 0 }), UnavailableError);
  },
};

/** Checks how many attempts each library makes at a busy lock, and returns how long they took. */
async function attempts(key, count, oldOptions, options) {
  await take(key);
  let sets = 0;
  const counting = { set: (...args) => (sets++, redis.set(...args)) };
  const times = await Promise.all([
    timeOf(() => assert.rejects(new Mutex(counting, key, { acquireTimeout: SOON, ...oldOptions }).acquire(), TimeoutError)),
    timeOf(() => assert.rejects(everlock.lock({ key, ...options }), (error) => error.body.lockAcquisitionAttempts === count)),
  ]);
  assert.equal(sets, count);
  return times;
}

/** Runs a program that has `Everlock`, `Mutex`, `url` and the connection `redis`. */
function program(code) {
  return node("--input-type=module", "--eval", `
    import { Everlock } from "@everlock/node";
    import { Redis } from "ioredis";
    import { Mutex } from "redis-semaphore";
    const url = "${shared.urls[0]}";
    const redis = new Redis(url);
    ${code}
    redis.disconnect();`);
}

export function testRedisSemaphore() {
  test("has a test for each row of its table", () => assert.deepEqual(rowsOf(page, "From redis-semaphore"), Object.keys(ROWS)));

  Object.entries(ROWS).forEach(([row, play]) => test(row, play));

  test("has an example that waits for the mutex of an old worker", async () => {
    assert.match(await node("exports.js"), /^billing with token \d+\nexporting with permit [123]\n$/);
    await new Mutex(printed.clients[0], "invoices", ONCE).acquire();
    await assert.rejects(node("exports.js"), /ContendedError/);
  });

  test("says that a lost lock ends the process by default", async () => {
    await assert.rejects(program(`
      await new Mutex(redis, "fatal", { refreshInterval: 50 }).acquire();
      await redis.del("mutex:fatal");
      await new Promise(() => {});`), { code: 1, stderr: /Lost mutex for key mutex:fatal/ });
  });

  test("says that only everlock renews a lock while the event loop is blocked", async (key) => {
    const output = await program(`
      await new Everlock(url, { nodeTimeoutMs: 10_000 }).withLock({ key: "${key}", lease: 6_000 }, async (lock) => {
        await new Mutex(redis, "${key}", { lockTimeout: 6_000, onLockLost() {} }).acquire();
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 6_500);
        console.log(String(await redis.exists("mutex:${key}")), String(lock.isHeld));
      });`);
    assert.equal(output, "0 true\n");
  });

  test("says that only everlock pauses after a loss of data", async () => {
    const old = () => new Mutex(flushed.clients[0], "flushed", ONCE);
    await grants([1], [true], old, () => ({ key: "flushed" }), flushed.everlock);
    await flushed.clients[0].flushall();
    await old().acquire();
    await assert.rejects(flushed.everlock.lock({ key: "flushed", wait: 0 }), UnavailableError);
  });

  test("says that only everlock has one lock for a mutex and a semaphore with one name", async () => {
    await take("same");
    assert.equal(await new Semaphore(redis, "same", 2, ONCE).tryAcquire(), true);
    assert.equal(await tryLock({ key: "same", permits: 2 }), false);
    assert.deepEqual([await tryLock({ key: "mutex:apart" }, plain), await tryLock({ key: "apart", permits: 2 }, plain)], [true, true]);
  });

  const mutexes = [
    ["Mutex", plain, "mutex:orders", () => new Mutex(redis, "orders", ONCE)],
    ["Mutex with a keyPrefix", plain, "shop:mutex:orders", () => new Mutex(shared.connect({ keyPrefix: "shop:" })[0], "orders", ONCE)],
    ["RedlockMutex", three.plain, "mutex:orders", () => new RedlockMutex(three.clients, "orders", ONCE)],
  ];
  for (const [kind, client, key, create] of mutexes) {
    test(`shares the key of a ${kind}`, async () => {
      const old = create();
      await client.withLock({ key }, async () => assert.equal(await old.tryAcquire(), false));
      await eventually("the old worker gets the lock", () => old.tryAcquire());
      assert.equal(await tryLock({ key }, client), false);
      await Promise.all([client.withLock({ key, wait: SOON }, () => {}), old.release()]);
    });
  }

  test("says that a semaphore can't be shared", async () => {
    await new Semaphore(redis, "older", 1, ONCE).acquire();
    await assert.rejects(plain.lock({ key: "semaphore:older", permits: 2 }), { code: "not_a_lock" });
    assert.equal(await tryLock({ key: "older", permits: 1 }, plain), true);
    await plain.lock({ key: "semaphore:newer", permits: 2 });
    await assert.rejects(new Semaphore(redis, "newer", 2, ONCE).acquire(), /WRONGTYPE/);
  });

  test("has a worker with both permits, which counts for old and new workers", async (key) => {
    const others = (expected) => grants(expected, expected, () => new Semaphore(redis, key, 2, ONCE), () => ({ key, permits: 2 }), plain);
    assert.equal(await withBothPermits(redis, plain, key, 2, () => others([true, false]).then(() => 7)), 7);
    await assert.rejects(withBothPermits(redis, plain, key, 2, () => Promise.reject(new RangeError())), RangeError);
    await others([true, false]);
  });

  test("has a worker with both permits, which is told of the loss of either", async (name) => {
    const losses = { [`${name} old`]: (key) => redis.del(`semaphore:${key}`), [`${name} new`]: (key) => plain.revoke({ key }) };
    const reasons = await Promise.all(Object.entries(losses).map(async ([key, takeAway]) => {
      let reason;
      await withBothPermits(redis, plain, key, 1, async (signal) => {
        await takeAway(key);
        await aborted(signal);
        reason = signal.reason;
      }).catch((error) => assert.ok(error instanceof LockLostError, error));
      return reason;
    }));
    assert.ok(reasons[0] instanceof LostLockError && reasons[1] instanceof LockLostError, String(reasons));
  });
}
