// Two acquisitions of one client have the same uuid. The earlier one must not free the lock of the later one.

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ContendedError, FakeEverlock, type Fetch, type Lock, LockLostError, type LockOptions, UnavailableError } from "@everlock/client";
import { Everlock, endpointOf, httpTest, isHttp } from "./client.js";
import { eventually, isFree, singleProxy } from "./servers.js";

const LONG = 120_000;
// Long enough for a busy machine to acquire the lock in time.
const LEASE = 3_000;
const KINDS: Readonly<Record<string, Partial<LockOptions>>> = {
  plain: {},
  fifo: { fifo: true },
  permits: { permits: 3, take: 2 },
  shared: { shared: true },
  upgradable: { upgradable: true },
  exclusive: { exclusive: true },
  "not renewed": { renew: false },
};

const server = await singleProxy("5m", "--node-timeout=10s");
after(() => server.stop());

// Whether another owner gets the lock.
async function isOpen(everlock: Everlock, key: string): Promise<boolean> {
  const response = await everlock.acquire({ key, wait: 0, softFail: true });
  return response.acquired && (await everlock.release(response.config)).released;
}

function assertLost(lock: Lock): void {
  assert.equal(lock.isHeld, false);
  assert.match(String(lock.signal.reason), /^LockLostError: .*uuid/);
}

// The earlier lock is lost, and only the release of the later one frees the key.
async function assertTakenOver(everlock: Everlock, earlier: Lock, later: Lock): Promise<void> {
  const released = await earlier.release().catch((error: unknown) => error);
  assert.deepEqual([later.isHeld, await isOpen(everlock, later.key)], [true, false], "the later lock excludes others");
  assert.ok(released instanceof LockLostError);
  assertLost(earlier);
  await later.release();
  assert.ok(await isOpen(everlock, later.key));
}

function onBoth(title: string, story: (everlock: Everlock, options: { key: string; lease: number }) => Promise<unknown>): void {
  const options = { processNote: true, prefix: title, onWarning: (): void => {} };
  test(`${title}: on a server`, () => story(new Everlock({ endpoint: endpointOf(server), ...options }), { key: "k", lease: LONG }).then(() => {}));
  httpTest(`${title}: on the test double`, () => story(new FakeEverlock(options), { key: "k", lease: LONG }).then(() => {}));
}

for (const [name, kind] of Object.entries(KINDS)) {
  onBoth(`a second lock takes over, ${name}`, async (everlock, options) => {
    const earlier = await everlock.lock({ ...options, ...kind });
    await assertTakenOver(everlock, earlier, await everlock.lock({ ...options, ...kind, uuid: earlier.uuid }));
  });
}

const OVERLAPS: readonly (readonly [string[], string[]])[] = [[["a", "b"], ["a", "b"]], [["a", "b"], ["b"]], [["b"], ["a", "b"]], [["a", "b"], ["c", "b"]]];
for (const [first, second] of OVERLAPS) {
  onBoth(`the keys ${second.join()} take over from ${first.join()}`, async (everlock, options) => {
    const lock = ([key = "", ...also]: string[]): Promise<Lock> => everlock.lock({ ...options, key, ...(also.length > 0 && { also }), uuid: "mine" });
    const [earlier, later] = [await lock(first), await lock(second)];
    await earlier.release().catch(() => {});
    assert.equal(await isOpen(everlock, "b"), false);
    await assertTakenOver(everlock, earlier, later);
  });
}

onBoth("a number counts as its text, and a note as a part of the uuid", async (everlock, options) => {
  const earlier = await everlock.lock({ ...options, key: 7 as unknown as string, uuid: "mine", note: "n" });
  await assertTakenOver(everlock, earlier, await everlock.lock({ ...options, key: "7", uuid: "mine#n" }));
});

onBoth("other keys, other owners and calls that send nothing leave a lock alone", async (everlock, options) => {
  const mine = { ...options, uuid: "mine", shared: true };
  const lock = await everlock.lock(mine);
  await everlock.withLock({ ...mine, key: "other" }, () => {});
  await everlock.withLock({ ...mine, note: "other" }, () => {});
  await assert.rejects(everlock.lock({ ...mine, signal: AbortSignal.abort() }), { name: "AbortError" });
  await assert.rejects(everlock.lock({ ...mine, maxHold: -1 }), { code: "invalid_request" });
  await assert.rejects(everlock.release({ ...mine, shared: false }));
  assert.ok(lock.isHeld);
  await lock.release();
  await everlock.withLock(mine, () => {});
  assert.deepEqual([lock.signal.aborted, await isOpen(everlock, "k")], [false, true]);
});

const INVALID: readonly Partial<LockOptions>[] = [
  { lease: 1 },
  { lease: 604_800_001 },
  { lease: NaN },
  { wait: -1 },
  { retryAttempts: 0.5 },
  { permits: 0 },
  { permits: 2, take: 3 },
  { permits: 2, shared: true },
  { also: ["other"], fifo: true },
  { also: ["k".repeat(513)] },
  { minHold: 1e10 },
];

for (const method of ["lock", "acquire"] as const) {
  onBoth(`an invalid call of ${method} takes nothing over`, async (everlock, options) => {
    const earlier = await everlock.lock(options);
    // Only the addon knows the maximum lease of its servers, which is five minutes here.
    const mistakes = isHttp ? INVALID : [...INVALID, { lease: 300_001 }, { shared: true, minHold: 300_001 }];
    const calls = mistakes.map((mistake) => everlock[method]({ ...options, uuid: earlier.uuid, ...mistake }));
    await Promise.all(calls.map((call) => assert.rejects(call, { name: "InvalidRequestError", code: "invalid_request" })));
    assert.deepEqual([earlier.isHeld, await isOpen(everlock, "k")], [true, false]);
    await earlier.release();
    assert.ok(await isOpen(everlock, "k"));
  });
}

onBoth("a call at the limits takes over", async (everlock, options) => {
  const earlier = await everlock.lock(options);
  await assertTakenOver(everlock, earlier, await everlock.lock({ ...options, uuid: earlier.uuid, lease: 300_000, wait: Infinity }));
});

onBoth("a nested withLock ends the outer lock before it frees the key", async (everlock, options) => {
  const outer = everlock.withLock(options, async (lock) => {
    await everlock.withLock({ ...options, uuid: lock.uuid }, () => assertLost(lock));
    return "done";
  });
  await assert.rejects(outer, { code: "lost", result: "done" });
  assert.ok(await isOpen(everlock, "k"));
});

onBoth("a listener that releases the lost lock frees nothing", async (everlock, options) => {
  const earlier = await everlock.lock(options);
  earlier.signal.addEventListener("abort", () => void earlier.release().catch(() => {}));
  // The loss also ends the later call, before that sends anything.
  await assert.rejects(everlock.lock({ ...options, uuid: earlier.uuid, signal: earlier.signal }), LockLostError);
  await everlock.settled();
  assertLost(earlier);
  assert.equal(await isOpen(everlock, "k"), false);
});

onBoth("a second lock takes over from the result of a downgrade", async (everlock, options) => {
  const reader = await (await everlock.lock(options)).downgrade();
  await assertTakenOver(everlock, reader, await everlock.lock({ ...options, shared: true, uuid: reader.uuid }));
});

for (const [name, kind] of Object.entries({ upgrade: { upgradable: true }, downgrade: {} })) {
  onBoth(`a second lock with ${name} takes over`, async (everlock, options) => {
    const earlier = await everlock.lock({ ...options, ...kind });
    await assertTakenOver(everlock, earlier, await everlock.lock({ ...options, [name]: true, uuid: earlier.uuid }));
  });
}

onBoth("a lock stays held while a manual upgrade with its uuid waits", async (everlock, options) => {
  const [reader, other] = [await everlock.lock({ ...options, upgradable: true }), await everlock.lock({ ...options, shared: true })];
  const upgraded = everlock.acquire({ ...options, uuid: reader.uuid, upgrade: true, wait: 10_000 });
  await eventually("the upgrade waits", async () => (await everlock.status({ key: "k" })).writersWaiting === 1);
  const wasHeld = reader.isHeld;
  await other.release();
  await upgraded;
  assert.ok(wasHeld);
  assertLost(reader);
  await everlock.release({ key: "k", uuid: reader.uuid });
  assert.ok(await isOpen(everlock, "k"));
});

onBoth("a second lock ends an upgrade that waits", async (everlock, options) => {
  const [earlier, other] = [await everlock.lock({ ...options, upgradable: true }), await everlock.lock({ ...options, shared: true })];
  const upgraded = earlier.upgrade({ wait: 10_000 }).catch((error: unknown) => error);
  await eventually("the upgrade waits", async () => (await everlock.status({ key: "k" })).writersWaiting === 1);
  const later = everlock.lock({ ...options, upgradable: true, uuid: earlier.uuid, wait: 20_000 });
  assert.ok((await upgraded) instanceof LockLostError);
  await later;
  await other.release();
  await assert.rejects(earlier.release(), LockLostError);
  assert.equal(await isOpen(everlock, "k"), false);
});

onBoth("a lock of another kind waits for the lease of the earlier one", async (everlock, options) => {
  const earlier = await everlock.lock({ ...options, shared: true, lease: LEASE });
  await assertTakenOver(everlock, earlier, await everlock.lock({ ...options, uuid: earlier.uuid, wait: 20_000 }));
});

onBoth("of two calls at once, only the second gets a lock", async (everlock, options) => {
  const mine = { ...options, uuid: "mine" };
  const [refused, later] = await Promise.all([everlock.withLock(mine, () => "has run").catch((error: unknown) => error), everlock.lock(mine)]);
  assert.ok(refused instanceof ContendedError, String(refused));
  assert.deepEqual([later.isHeld, await isOpen(everlock, "k")], [true, false]);
  await later.release();
  assert.ok(await isOpen(everlock, "k"));
});

onBoth("a call goes on waiting after a second one has failed", async (everlock, options) => {
  const holder = await everlock.lock(options);
  const waiting = everlock.lock({ ...options, uuid: "mine", wait: 20_000 });
  await assert.rejects(everlock.lock({ ...options, uuid: "mine", wait: 0 }), ContendedError);
  await holder.release();
  await (await waiting).release();
});

onBoth("acquire takes over, too", async (everlock, options) => {
  const earlier = await everlock.lock(options);
  const { config, step } = await everlock.acquire({ ...options, uuid: earlier.uuid });
  await earlier.release().catch(() => {});
  assert.equal(await isOpen(everlock, "k"), false);
  assertLost(earlier);
  await everlock.release({ ...config, step });
});

onBoth("the release of an earlier acquire tells the lock that it ends", async (everlock, options) => {
  const { config, step } = await everlock.acquire(options);
  const later = await everlock.lock({ ...options, uuid: config.uuid });
  await assert.rejects(everlock.release({ ...config, step }), { code: "step_outdated" });
  assert.ok(later.isHeld);
  const releasing = everlock.release(config);
  assertLost(later);
  await releasing;
});

onBoth("so does a release with the latest step", async (everlock, options) => {
  const lock = await everlock.lock(options);
  const { step } = await everlock.extend({ key: "k", uuid: lock.uuid, lease: LONG });
  await everlock.release({ key: "k", uuid: lock.uuid, step });
  assertLost(lock);
});

// A client whose requests pass through this function.
const clientWith = (fetch: Fetch): Everlock => new Everlock({ endpoint: endpointOf(server), fetch, retry: false });

describe("the requests to a proxy", { concurrency: true }, () => {
  httpTest("the earlier lock is lost before the request is sent, and is not renewed with the later step", async () => {
    const sent: string[] = [];
    let earlier: Lock | undefined;
    const everlock = clientWith((url, init) => {
      sent.push(`${url.slice(url.lastIndexOf("/"))} while held: ${earlier?.isHeld}`);
      return fetch(url, init);
    });
    earlier = await everlock.lock({ key: "renewed", lease: LEASE });
    sent.length = 0;
    const later = await everlock.lock({ key: "renewed", lease: LONG, uuid: earlier.uuid });
    // A renewal is due after a third of the lease.
    await sleep(LEASE / 2);
    await earlier.release().catch(() => {});
    assert.deepEqual([later.isHeld, await isFree(server.url, "renewed")], [true, false]);
    assert.deepEqual(sent, ["/acquire while held: false"]);
    await later.release();
  });

  httpTest("a renewal that is under way does not give the earlier lock the later step", async () => {
    const [gate, outcomes]: [(() => void)[], Promise<Response>[]] = [[], []];
    const everlock = clientWith((url, init) => {
      if (!url.endsWith("/extend")) {
        return fetch(url, init);
      }
      const outcome = new Promise<void>((resolve) => gate.push(resolve)).then(() => fetch(url, { ...init, signal: null }));
      outcomes.push(outcome);
      return outcome;
    });
    const earlier = await everlock.lock({ key: "late", lease: 3 * LEASE });
    await eventually("a renewal has begun", () => gate.length > 0);
    const later = await everlock.lock({ key: "late", lease: LONG, uuid: earlier.uuid });
    gate.forEach((open) => open());
    await Promise.all(outcomes);
    await assertTakenOver(everlock, earlier, later);
  });

  for (const how of ["fails", "is aborted"]) {
    httpTest(`the earlier lock stays lost if the second call ${how} after its grant, and ends with its lease`, async () => {
      const controller = new AbortController();
      let isSecond = false;
      const everlock = clientWith(async (url, init) => {
        const response = await fetch(url, init);
        if (isSecond && url.endsWith("/acquire")) {
          if (how === "is aborted") {
            controller.abort();
          }
          throw new TypeError("the connection was reset");
        }
        return response;
      });
      const options = { key: how, lease: LEASE, uuid: "mine" };
      const earlier = await everlock.lock(options);
      isSecond = true;
      await assert.rejects(everlock.lock({ ...options, signal: controller.signal }), how === "fails" ? UnavailableError : DOMException);
      assertLost(earlier);
      await eventually("the lease ends", () => isFree(server.url, how));
    });
  }

  httpTest("a grant that arrives after the release of a later lock gives no lock", async () => {
    const gate: (() => void)[] = [];
    const everlock = clientWith(async (url, init) => {
      const response = await fetch(url, init);
      await (gate.length === 0 && new Promise<void>((resolve) => gate.push(resolve)));
      return response;
    });
    const options = { key: "slow", lease: LONG, uuid: "mine" };
    const slow = everlock.lock(options);
    await eventually("the lock is granted", () => gate.length > 0);
    await everlock.withLock(options, () => {});
    gate[0]?.();
    await assert.rejects(slow, ContendedError);
  });
});
