// What docs/guides/switching-from-other-libraries.md says about node-redlock. Each row of its table runs on both
// libraries, which use the same servers.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { ContendedError, Everlock, type Lock, LockLostError, UnavailableError } from "@everlock/client";
import { Redis } from "ioredis";
import Redlock, { ExecutionError, type Lock as OldLock } from "redlock";
import { withBothLocks } from "./generated/switching-2.js";
import { type Cluster, SOON, built, eventually, proxyOver } from "./servers.js";

const MINUTE = 60_000;
// The time of a lock that is meant to expire, and that of a lock that is not, which is the default maximum lease.
const [SHORT, LONG] = [2_000, 5 * MINUTE];
const ONCE = { retryCount: 0 };

interface Deployment {
  readonly cluster: Cluster;
  readonly clients: Redis[];
  readonly redlock: Redlock;
  readonly everlock: Everlock;
  stop(): Promise<void>;
}

interface Version4 {
  lock(key: string, ttl: number): Promise<{ unlock(): Promise<void> }>;
}

async function deploy(nodes: number, ...flags: string[]): Promise<Deployment> {
  const cluster = await proxyOver(nodes, built("everlock"), ["--node-timeout=10s", ...flags]);
  const clients = cluster.nodes.map((url) => new Redis(url, { maxRetriesPerRequest: 0 }).on("error", () => {}));
  const stop = (): Promise<void> => {
    clients.forEach((client) => client.disconnect());
    return cluster.stop();
  };
  const redlock = new Redlock(clients, { retryCount: SOON / 200 });
  return { cluster, clients, redlock, everlock: new Everlock({ endpoint: cluster.url }), stop };
}

// Ends a server. Its port then drops each connection, so that no server of another test can take it.
async function kill(client: Redis): Promise<void> {
  await assert.rejects(client.shutdown("NOSAVE"));
  await eventually("the port is free", () => {
    const listener = createServer((socket) => socket.destroy()).listen(client.options.port, "127.0.0.1").unref();
    return once(listener, "listening").then(() => true, () => false);
  });
}

// All servers start before the first test, since a start blocks the event loop, and with it the renewals.
let shared: Deployment;
let three: Deployment;
let drifting: Deployment;
let down: Deployment;
let flushed: Deployment;
let redlock: Redlock;
let everlock: Everlock;
before(async () => {
  shared = await deploy(1);
  three = await deploy(3);
  drifting = await deploy(1, "--drift-factor=0.4");
  down = await deploy(1);
  flushed = await deploy(1);
  ({ redlock, everlock } = shared);
  await Promise.all([kill(three.clients[0]!), kill(down.clients[0]!)]);
});
after(() => Promise.all([shared, three, drifting, down, flushed].map((deployment) => deployment.stop())));

// Waits for the lock of each library.
function take(key: string, time: number, on: Deployment = shared): Promise<[OldLock, Lock]> {
  return Promise.all([on.redlock.acquire([key], time), on.everlock.lock({ key, timeLimit: time, lease: LONG, wait: SOON })]);
}

async function areBusy(key: string, on: Deployment = shared): Promise<void> {
  await assert.rejects(on.redlock.acquire([key], LONG, ONCE), ExecutionError);
  await assert.rejects(on.everlock.lock({ key, wait: 0 }), ContendedError);
}

async function areFree(key: string): Promise<void> {
  await (await redlock.acquire([key], LONG, ONCE)).release();
  await everlock.withLock({ key, wait: 0 }, () => {});
}

function minutesUntil(time: number): number {
  return Math.round((time - Date.now()) / MINUTE);
}

async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) {
    await once(signal, "abort");
  }
}

// The key of each test is its row without backticks. It gets a name for its lock.
const ROWS: Record<string, (key: string) => Promise<void>> = {
  "new Redlock(clients) | new Everlock({ endpoint }), and a --node of the proxy for each client": async (key) => {
    await take(key, LONG, three);
    await areBusy(key, three);
  },
  "using([key], duration, routine) | withLock({ key, lease: duration }, routine)": async (key) => {
    const lease = 2 * SHORT;
    const work = (): Promise<number> => sleep(lease + 500).then(() => areBusy(key)).then(() => 7);
    const result = redlock.using([key], lease, { automaticExtensionThreshold: 3_000 }, () => everlock.withLock({ key, lease }, work));
    assert.equal(await result, 7);
    await areFree(key);
  },
  "signal.aborted, signal.error | lock.signal.aborted, lock.signal.reason": async (key) => {
    let [oldError, error]: unknown[] = [];
    const old = new Redlock(shared.clients, ONCE).using([key], SHORT, async (signal) => {
      await shared.clients[0]!.del(key);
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
    await assert.rejects(redlock.acquire([key], LONG, { retryCount: 2, ...delays }), (error) => (error as ExecutionError).attempts.length === 3);
    const between = performance.now();
    await assert.rejects(everlock.lock({ key, retryAttempts: 2, ...delays }), (error) => (error as ContendedError).body?.["lockAcquisitionAttempts"] === 3);
    assert.ok(Math.min(between - began, performance.now() - between) > 550);
  },
  "retryCount: 0 | wait: 0": async (key) => {
    await take(key, LONG);
    await assert.rejects(redlock.acquire([key], LONG, { retryCount: 0 }), (error) => (error as ExecutionError).attempts.length === 1);
    await assert.rejects(everlock.lock({ key, wait: 0 }), (error) => (error as ContendedError).body?.["lockAcquisitionAttempts"] === 1);
  },
  "retryCount: -1 | wait: Infinity": async (key) => {
    const held = await take(key, LONG);
    const waiting = Promise.all([redlock.acquire([key], LONG, { retryCount: -1 }), everlock.lock({ key, lease: LONG, wait: Infinity })]);
    // The defaults give up meanwhile.
    await Promise.all([
      assert.rejects(new Redlock(shared.clients).acquire([key], LONG), (error) => (error as ExecutionError).attempts.length === 11),
      assert.rejects(everlock.lock({ key }), ContendedError),
    ]);
    await Promise.all([waiting, ...held.map((lock) => lock.release())]);
    await areBusy(key);
  },
  "driftFactor | --drift-factor of the proxy": async (key) => {
    const old = await drifting.redlock.acquire([key], LONG, { driftFactor: 0.4 });
    const lock = await drifting.everlock.lock({ key, lease: LONG });
    assert.deepEqual([old.expiration, lock.expiresAt.getTime()].map(minutesUntil), [3, 3]);
  },
  "ExecutionError for a busy lock | ContendedError": async (key) => {
    await take(key, LONG);
    await areBusy(key);
  },
  "ExecutionError in an outage | UnavailableError": async (key) => {
    await assert.rejects(down.redlock.acquire([key], LONG, ONCE), ExecutionError);
    await assert.rejects(down.everlock.lock({ key, wait: 0 }), UnavailableError);
  },
  "ExecutionError for an expired lock | LockLostError": async (key) => {
    const [old, lock] = await take(key, SHORT);
    await sleep(SHORT + 100);
    await Promise.all([old.extend(SHORT), redlock.release(old, ONCE)].map((call) => assert.rejects(call, ExecutionError)));
    await Promise.all([lock.setTimeLimit(SHORT), lock.release()].map((call) => assert.rejects(call, LockLostError)));
  },
  "lock(key, ttl) and unlock() of version 4 | lock({ key, timeLimit: ttl }) and release()": async (key) => {
    const Redlock4 = createRequire(import.meta.url)("redlock4") as new (clients: Redis[], options: object) => Version4;
    const redlock4 = new Redlock4(shared.clients, { retryCount: SOON / 200 });
    // The first locks are not released, and end in time for the second ones.
    await Promise.all([redlock4.lock(key, SHORT), everlock.lock({ key, timeLimit: SHORT })]);
    const [old, lock] = await Promise.all([redlock4.lock(key, LONG), everlock.lock({ key, timeLimit: LONG, wait: SOON })]);
    await areBusy(key);
    await Promise.all([old.unlock(), lock.release()]);
    await areFree(key);
  },
};

describe("the page on node-redlock", { concurrency: true }, () => {
  test("has a test for each row of its table", () => {
    const page = readFileSync(new URL("../../../../docs/guides/switching-from-other-libraries.md", import.meta.url), "utf8");
    const table = /^## node-redlock$.*?^\|---\|---\|\n(.*?)\n$/ms.exec(page)?.[1] ?? "";
    assert.deepEqual(table.split("\n").map((row) => row.slice(2, -2).replaceAll("`", "")), Object.keys(ROWS));
  });

  Object.entries(ROWS).forEach(([row, play], index) => void test(row, () => play(`row ${index}`)));

  test("has an example that needs each of its locks", async () => {
    const example = fileURLToPath(new URL("./generated/switching-1.js", import.meta.url));
    const run = (): Promise<{ stdout: string; stderr: string }> =>
      promisify(execFile)(process.execPath, [example], { env: { EVERLOCK_ENDPOINT: shared.cluster.url } });
    const { stdout, stderr } = await run();
    assert.match(stdout + stderr, /^transferring with token \d+\n$/);
    await everlock.lock({ key: "account:2", lease: LONG, wait: 0 });
    await assert.rejects(run(), /ContendedError/);
  });

  test("says that only everlock pauses after a loss of data", async () => {
    await take("flushed", LONG, flushed);
    await flushed.clients[0]!.flushall();
    await flushed.redlock.acquire(["flushed"], LONG, ONCE);
    await assert.rejects(flushed.everlock.lock({ key: "flushed", wait: 0 }), UnavailableError);
  });

  test("says that only the time limit may exceed the maximum lease", async () => {
    await assert.rejects(everlock.lock({ key: "long", lease: 2 * LONG }), { name: "InvalidRequestError" });
    await everlock.withLock({ key: "long", timeLimit: 2 * LONG }, (lock) => assert.ok(lock.remainingMs <= 30_000));
  });

  for (const nodes of [1, 3]) {
    test(`shares a mutex only under the key of the proxy, on ${nodes === 1 ? "one server" : "two of three servers"}`, async () => {
      const own = nodes === 1 ? shared : three;
      const lock = await own.everlock.lock({ key: "invoices", lease: LONG });
      await own.redlock.acquire(["invoices"], LONG, ONCE);
      await assert.rejects(own.redlock.acquire(["Evermind:anonymous:invoices"], LONG, ONCE), ExecutionError);
      await lock.release();
      const old = await own.redlock.acquire(["Evermind:anonymous:invoices"], LONG);
      await assert.rejects(own.everlock.lock({ key: "invoices", wait: 0 }), ContendedError);
      await old.release();
      await own.everlock.withLock({ key: "invoices", wait: SOON }, () => {});
    });
  }

  test("has a worker with both locks, which excludes old and new workers", async () => {
    assert.equal(await withBothLocks(redlock, everlock, "both", () => areBusy("both").then(() => 7)), 7);
    await areFree("both");
    const impatient = new Redlock(shared.clients, ONCE);
    await redlock.acquire(["only old"], LONG);
    await assert.rejects(withBothLocks(impatient, everlock, "only old", () => assert.fail()), ExecutionError);
    await everlock.lock({ key: "only new", lease: LONG });
    // On a busy machine, the old lock may expire during the wait. Its release then fails, too.
    await assert.rejects(withBothLocks(impatient, everlock, "only new", () => assert.fail()), { name: /^(Contended|Execution)Error$/ });
  });

  test("has a worker with both locks, which is told of the loss of either", async () => {
    const losses = { old: () => shared.clients[0]!.del("old"), new: () => everlock.revoke({ key: "new" }) };
    await Promise.all(Object.entries(losses).map(async ([key, lose]) => {
      let wasTold = false;
      await assert.rejects(withBothLocks(new Redlock(shared.clients, ONCE), everlock, key, async (signal) => {
        await lose();
        await eventually("the work is told", () => signal.aborted);
        wasTold = true;
      }));
      assert.ok(wasTold, key);
    }));
  });
});
