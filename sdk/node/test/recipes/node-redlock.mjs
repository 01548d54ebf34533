// What docs/guides/switching.md says about node-redlock. Each row of its table runs on both
// libraries, which use the same servers, and with both of our clients.

import assert from "node:assert/strict";
import { describe } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock as HttpClient } from "../../../typescript/dist/esm/index.js";
import { SOON, eventually, proxy } from "../servers.mjs";
import { LONG, MINUTE, SHORT, aborted, deploy, importExample, node, page, printed, shared, test, three } from "./deployments.mjs";
import { addon, load, rowsOf } from "./pages.mjs";

const { ContendedError, LockLostError, UnavailableError } = addon;
const { default: Redlock, ExecutionError } = load("redlock");
const Redlock4 = load("redlock4");
const { withBothLocks } = await importExample("both-locks.js");

const ONCE = { retryCount: 0 };

async function overHttp({ urls }, ...flags) {
  const { url } = await proxy("--node-timeout=10s", ...flags, ...urls.map((each) => `--node=${each}`));
  return new HttpClient({ endpoint: url });
}

const [down, flushed] = await Promise.all([deploy(1), deploy(1)]);
const drifting = await overHttp(shared, "--drift-factor=0.4");
await Promise.all([shared, three, down, flushed].map(async (deployment) => {
  deployment.redlock = new Redlock(deployment.clients, { retryCount: SOON / 200 });
  deployment.http = await overHttp(deployment);
  await Promise.all([deployment.everlock, deployment.http].map((client) => client.withLock({ key: "connect", wait: SOON }, () => {})));
}));
await down.servers[0].kill();

/** The field of a deployment that has each client. */
const CLIENTS = { "@everlock/node": "everlock", "@everlock/client": "http" };

function minutesUntil(time) {
  return Math.round((time - Date.now()) / MINUTE);
}

/** The steps of the tests with one of our clients. */
function stepsOf(client) {
  const on = (deployment) => ({ redlock: deployment.redlock, everlock: deployment[CLIENTS[client]] });
  const { redlock, everlock } = on(shared);
  return {
    on,
    redlock,
    everlock,
    // Waits for the lock of each library.
    take(key, time, both = on(shared)) {
      return Promise.all([both.redlock.acquire([key], time), both.everlock.lock({ key, timeLimit: time, lease: LONG, wait: SOON })]);
    },
    async areBusy(key, both = on(shared)) {
      await assert.rejects(both.redlock.acquire([key], LONG, ONCE), ExecutionError);
      await assert.rejects(both.everlock.lock({ key, wait: 0 }), ContendedError);
    },
    async areFree(key) {
      await (await redlock.acquire([key], LONG, ONCE)).release();
      await everlock.withLock({ key, wait: 0 }, () => {});
    },
  };
}

// The key of each test is its row without backticks. It gets a name for its lock.
function rowTests({ on, redlock, everlock, take, areBusy, areFree }) {
  return {
    "new Redlock(clients) | new Everlock(urls), with one URL for each client": async (key) => {
      await take(key, LONG, on(three));
      await areBusy(key, on(three));
    },
    "using([key], duration, routine) | withLock({ key, lease: duration }, routine)": async (key) => {
      const lease = 2 * SHORT;
      const work = () => sleep(lease + 500).then(() => areBusy(key)).then(() => 7);
      const result = redlock.using([key], lease, { ...ONCE, automaticExtensionThreshold: 3_000 }, () => everlock.withLock({ key, lease }, work));
      assert.equal(await result, 7);
      await areFree(key);
    },
    "signal.aborted, signal.error | lock.signal.aborted, lock.signal.reason": async (key) => {
      let oldError, error;
      const old = new Redlock(shared.clients, ONCE).using([key], SHORT, async (signal) => {
        await shared.clients[0].del(key);
        await aborted(signal);
        oldError = signal.error;
      });
      const next = everlock.withLock({ key, lease: 2 * SHORT }, async ({ signal }) => {
        await everlock.revoke({ key });
        await aborted(signal);
        error = signal.reason;
      });
      await Promise.all([assert.rejects(old, ExecutionError), assert.rejects(next, LockLostError)]);
      assert.ok(oldError instanceof ExecutionError && error instanceof LockLostError);
    },
    "acquire([key], duration) | lock({ key, timeLimit: duration })": async (key) => {
      const began = performance.now();
      const [old, lock] = await Promise.all([redlock.acquire([key], SHORT), everlock.lock({ key, timeLimit: SHORT })]);
      await take(key, LONG);
      assert.deepEqual([old.expiration < Date.now(), lock.isHeld, performance.now() - began > SHORT * 0.9], [true, false, true]);
    },
    "[key, ...others] | { key, also: others }": async (key) => {
      const [other, third] = [`${key} other`, `${key} third`];
      await redlock.acquire([key, other], LONG);
      await everlock.lock({ key, also: [other], lease: LONG });
      await areBusy(key);
      await assert.rejects(redlock.acquire([third, other], LONG, ONCE), ExecutionError);
      await assert.rejects(everlock.lock({ key: third, also: [other], wait: 0 }), ContendedError);
      await areFree(third);
    },
    "lock.extend(duration) | lock.setTimeLimit(duration)": async (key) => {
      const [old, lock] = await take(key, MINUTE);
      await lock.extend(3 * MINUTE);
      assert.ok(lock.remainingMs <= MINUTE, "extend does not move the limit");
      const extended = await old.extend(3 * MINUTE);
      await lock.setTimeLimit(3 * MINUTE);
      assert.deepEqual([extended.expiration, lock.expiresAt.getTime()].map(minutesUntil), [3, 3]);
      // Only node-redlock shortens a lock.
      const shortened = await extended.extend(MINUTE);
      await lock.setTimeLimit(MINUTE);
      assert.deepEqual([shortened.expiration, lock.expiresAt.getTime()].map(minutesUntil), [1, 3]);
    },
    "lock.expiration | lock.expiresAt.getTime()": async (key) => {
      const [old, lock] = await take(key, LONG);
      assert.deepEqual([old.expiration, lock.expiresAt.getTime()].map(minutesUntil), [5, 5]);
    },
    "lock.release() | lock.release()": async (key) => {
      await Promise.all((await take(key, LONG)).map((lock) => lock.release()));
      await areFree(key);
    },
    "retryCount, retryDelay, retryJitter | retryAttempts, retryDelay, retryJitter": async (key) => {
      await take(key, LONG);
      const delays = { retryDelay: 400, retryJitter: 100 };
      const began = performance.now();
      await assert.rejects(redlock.acquire([key], LONG, { retryCount: 2, ...delays }), (error) => error.attempts.length === 3);
      const between = performance.now();
      await assert.rejects(everlock.lock({ key, retryAttempts: 2, ...delays }), (error) => error.body?.["lockAcquisitionAttempts"] === 3);
      assert.ok(Math.min(between - began, performance.now() - between) > 550);
    },
    "retryCount: 0 | wait: 0": async (key) => {
      await take(key, LONG);
      await assert.rejects(redlock.acquire([key], LONG, { retryCount: 0 }), (error) => error.attempts.length === 1);
      await assert.rejects(everlock.lock({ key, wait: 0 }), (error) => error.body?.["lockAcquisitionAttempts"] === 1);
    },
    "retryCount: -1 | wait: Infinity": async (key) => {
      const held = await take(key, LONG);
      const waiting = Promise.all([redlock.acquire([key], LONG, { retryCount: -1 }), everlock.lock({ key, lease: LONG, wait: Infinity })]);
      // The defaults give up meanwhile.
      await Promise.all([
        assert.rejects(new Redlock(shared.clients).acquire([key], LONG), (error) => error.attempts.length === 11),
        assert.rejects(everlock.lock({ key }), ContendedError),
      ]);
      await Promise.all([waiting, ...held.map((lock) => lock.release())]);
      await areBusy(key);
    },
    "driftFactor | always 0.01, unless you use a proxy with --drift-factor": async (key) => {
      const [old, lock] = await take(key, LONG);
      assert.ok(Math.max(old.expiration, lock.expiresAt.getTime()) - Date.now() <= 0.99 * LONG);
      const drifted = await redlock.acquire([`${key} drift`], LONG, { driftFactor: 0.4 });
      const proxied = await drifting.lock({ key: `${key} drift`, lease: LONG });
      assert.deepEqual([drifted.expiration, proxied.expiresAt.getTime()].map(minutesUntil), [3, 3]);
    },
    "ExecutionError for a busy lock | ContendedError": async (key) => {
      await take(key, LONG);
      await areBusy(key);
    },
    "ExecutionError in an outage | UnavailableError": async (key) => {
      await assert.rejects(on(down).redlock.acquire([key], LONG, ONCE), ExecutionError);
      await assert.rejects(on(down).everlock.lock({ key, wait: 0 }), UnavailableError);
    },
    "ExecutionError for an expired lock | LockLostError": async (key) => {
      const [old, lock] = await take(key, SHORT);
      await sleep(SHORT + 100);
      await Promise.all([old.extend(SHORT), redlock.release(old, ONCE)].map((call) => assert.rejects(call, ExecutionError)));
      await Promise.all([lock.setTimeLimit(SHORT), lock.release()].map((call) => assert.rejects(call, LockLostError)));
    },
    "lock(key, ttl) and unlock() of version 4 | lock({ key, timeLimit: ttl }) and release()": async (key) => {
      const redlock4 = new Redlock4(shared.clients, { retryCount: SOON / 200 });
      // The first locks are not released, and end in time for the second ones.
      await Promise.all([redlock4.lock(key, SHORT), everlock.lock({ key, timeLimit: SHORT })]);
      const [old, lock] = await Promise.all([redlock4.lock(key, LONG), everlock.lock({ key, timeLimit: LONG, wait: SOON })]);
      await areBusy(key);
      await Promise.all([old.unlock(), lock.release()]);
      await areFree(key);
    },
  };
}

function testClient(client) {
  const steps = stepsOf(client);
  const { on, redlock, everlock, areBusy, areFree } = steps;
  const rows = rowTests(steps);

  test("has a test for each row of its table", () => assert.deepEqual(rowsOf(page, "From node-redlock"), Object.keys(rows)));

  Object.entries(rows).forEach(([row, play]) => test(row, play));

  test("says that only the time limit may exceed the maximum lease", async (key) => {
    await assert.rejects(everlock.lock({ key, lease: 2 * LONG }), { name: "InvalidRequestError" });
    await everlock.withLock({ key, timeLimit: 2 * LONG }, (lock) => assert.ok(lock.remainingMs <= 30_000));
  });

  for (const [where, deployment] of [["one server", shared], ["two of three servers", three]]) {
    test(`shares a mutex only under the whole key by default, on ${where}`, async (key) => {
      const own = on(deployment);
      const lock = await own.everlock.lock({ key, lease: LONG });
      await own.redlock.acquire([key], LONG, ONCE);
      await assert.rejects(own.redlock.acquire([`Evermind:anonymous:${key}`], LONG, ONCE), ExecutionError);
      await lock.release();
      const old = await own.redlock.acquire([`Evermind:anonymous:${key}`], LONG);
      await assert.rejects(own.everlock.lock({ key, wait: 0 }), ContendedError);
      await old.release();
      await own.everlock.withLock({ key, wait: SOON }, () => {});
    });
  }

  test("has a worker with both locks, which excludes old and new workers", async (both) => {
    const [onlyOld, onlyNew] = [`${both} old`, `${both} new`];
    const impatient = new Redlock(shared.clients, ONCE);
    assert.equal(await withBothLocks(impatient, everlock, both, () => areBusy(both).then(() => 7)), 7);
    await areFree(both);
    await redlock.acquire([onlyOld], LONG);
    await assert.rejects(withBothLocks(impatient, everlock, onlyOld, () => assert.fail()), ExecutionError);
    await everlock.lock({ key: onlyNew, lease: LONG });
    // On a busy machine, the old lock may expire during the wait. Its release then fails, too.
    await assert.rejects(withBothLocks(impatient, everlock, onlyNew, () => assert.fail()), { name: /^(Contended|Execution)Error$/ });
  });

  test("has a worker with both locks, which is told of the loss of either", async (name) => {
    const losses = { [`${name} old`]: (key) => shared.clients[0].del(key), [`${name} new`]: (key) => everlock.revoke({ key }) };
    await Promise.all(Object.entries(losses).map(async ([key, lose]) => {
      let wasTold = false;
      await assert.rejects(withBothLocks(new Redlock(shared.clients, ONCE), everlock, key, async (signal) => {
        await lose(key);
        await eventually("the work is told", () => signal.aborted);
        wasTold = true;
      }));
      assert.ok(wasTold, key);
    }));
  });
}

export function testNodeRedlock() {
  Object.keys(CLIENTS).forEach((client) => void describe(`with ${client}`, () => testClient(client)));

  test("has an example that needs each of its locks, and waits for old workers", async () => {
    assert.match(await node("transfer.js"), /^transferring with token \d+\n$/);
    await new Redlock(printed.clients).acquire(["account:2"], LONG);
    await assert.rejects(node("transfer.js"), /ContendedError/);
  });

  test("says that only everlock pauses after a loss of data", async () => {
    await stepsOf("@everlock/node").take("flushed", LONG, flushed);
    await flushed.clients[0].flushall();
    await flushed.redlock.acquire(["flushed"], LONG, ONCE);
    await Promise.all([flushed.everlock, flushed.http].map((each) => assert.rejects(each.lock({ key: "flushed", wait: 0 }), UnavailableError)));
  });

  for (const [where, { plain, redlock, clients }] of [["one server", shared], ["two of three servers", three]]) {
    test(`shares each name without a global prefix, on ${where}`, async () => {
      const lock = await plain.lock({ key: "first", also: ["second"], lease: LONG });
      const olds = ["first", "second"].flatMap((key) => [redlock.acquire([key], LONG, ONCE), new Redlock4(clients, ONCE).lock(key, LONG)]);
      await Promise.all(olds.map((old) => assert.rejects(old, { name: /^(Execution|Lock)Error$/ })));
      await lock.release();
      const old = await redlock.acquire(["first", "second"], LONG);
      await assert.rejects(plain.lock({ key: "second", wait: 0 }), ContendedError);
      await assert.rejects(plain.lock({ key: "third", also: ["first"], wait: 0 }), ContendedError);
      await Promise.all([plain.withLock({ key: "first", wait: SOON }, () => {}), old.release()]);
    });

    test(`loses no update in a mixed fleet, on ${where}`, async () => {
      const key = `count on ${where}`;
      let count = 0;
      const add = async (time) => {
        const read = count;
        await sleep(time);
        count = read + 1;
      };
      // After a split vote, the retries of node-redlock wait for its own part of the lock. A new call gives that up.
      const acquire = () => redlock.acquire([key], LONG, ONCE).catch(() => sleep(50 * Math.random()));
      await Promise.all([1, 5, 20, 60].flatMap((time) => [
        eventually("an old worker gets the lock", acquire).then((old) => add(time).then(() => old.release())),
        plain.withLock({ key, wait: SOON }, () => add(time)),
      ]));
      assert.equal(count, 8);
    });
  }

  test("says which names the empty prefix needs and refuses", async () => {
    await new Redlock(shared.connect({ keyPrefix: "shop:" })).acquire(["cart"], LONG);
    await assert.rejects(shared.plain.lock({ key: "shop:cart", wait: 0 }), ContendedError);
    await assert.rejects(shared.plain.lock({ key: "a~b:c" }), { name: "InvalidRequestError" });
  });

  test("says that a worker with both locks needs a global prefix", async (key) => {
    const both = withBothLocks(new Redlock(shared.clients, ONCE), shared.plain, key, () => "ran");
    // On a busy machine, the old lock may expire during the wait. Its release then fails.
    await assert.rejects(both, { name: /^(Contended|Execution)Error$/ });
  });
}
