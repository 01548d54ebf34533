// Each story runs on a real server with the highest limits, and on the test double. Their results must be the same.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { type AcquireOptions, EverlockError, type ExtendOptions, FakeEverlock } from "@everlock/client";
import { Everlock, endpointOf, isHttp } from "./client.js";
import { built, eventually, proxyOver } from "./servers.js";

const HOUR = 3_600_000;
const once = { wait: 0, lease: HOUR };
const server = await proxyOver(1, built("everlock"), ["--max-wait=24h", "--node-timeout=10s"], ["--max-lease=12h"]);
after(() => server.stop());

/** Notes the result of a call. */
type See = (call: unknown) => Promise<void>;

// These depend on chance or on the time.
const VARYING = new Set(["uuid", "message", "step", "permit", "heldFor", "lockAcquisitionAttempts"]);
const TIMES = new Set(["remaining", "validity", "retryAfter", "retryAfterMs"]);

function comparable(name: string, value: unknown): unknown {
  if (value instanceof EverlockError) {
    return [value.name, value.code, isHttp && value.status];
  }
  if (TIMES.has(name) && typeof value === "number") {
    return Math.round(value / HOUR);
  }
  if (name === "fencingTokens" || name === "permitNumbers") {
    return Object.keys(value as object).length;
  }
  if (name === "fencingToken" || name === "acquisition") {
    return String(value).length;
  }
  if (name === "receipt") {
    return undefined;
  }
  return VARYING.has(name) ? typeof value : value;
}

function onBoth(title: string, story: (everlock: Everlock, see: See, key: string) => Promise<unknown>, prefix?: string): void {
  const play = async (everlock: Everlock): Promise<unknown[]> => {
    const seen: unknown[] = [];
    const see: See = async (call) => {
      const result = await Promise.resolve(call).catch((error: unknown) => error);
      seen.push(JSON.parse(JSON.stringify(result ?? null, comparable)));
    };
    await story(everlock, see, title);
    return seen;
  };
  test(title, { timeout: 120_000 }, async () => {
    const real = await play(new Everlock({ endpoint: endpointOf(server), nodeHttp: true, prefix }));
    assert.deepEqual(await play(new FakeEverlock({ prefix })), real);
  });
}

function inTurn<T>(items: readonly T[], step: (item: T, index: number) => Promise<unknown>): Promise<unknown> {
  return items.reduce<Promise<unknown>>((earlier, item, index) => earlier.then(() => step(item, index)), Promise.resolve());
}

function keys(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `one of ${count}: ${index}`);
}

onBoth("the bounds of each option", async (everlock, see, key) => {
  const values = {
    key: ["", "ä".repeat(256), "ä".repeat(257), "\ud800"],
    uuid: ["", 7, "u".repeat(128), "u".repeat(129)],
    note: ["n".repeat(91), "n".repeat(92)],
    lease: [5, 10_000 / 3, "1000", null, NaN, Infinity, 12 * HOUR, 12 * HOUR + 1],
    wait: [-3, 0.5, NaN, -Infinity, Infinity, 25 * HOUR],
    minHold: [-1, 0, 0.5, 744 * HOUR, 744 * HOUR + 1],
    retryAttempts: [-1, 100_000, 100_001],
    retryDelay: [-1, HOUR, HOUR + 1],
    retryJitter: [-1, HOUR, HOUR + 1],
    permits: [0, 10_000, 10_001],
    take: [0, 1],
    also: [[], [""], keys(99), keys(100)],
    precedence: ["", "p", "p".repeat(65)],
    place: ["p"],
    step: ["s"],
    fifo: ["yes"],
  };
  const single = Object.entries(values).flatMap(([name, all]) => all.map((value) => ({ [name]: value })));
  // Only a proxy has a longest wait.
  const tooLong = isHttp ? [{ retryAttempts: 25, retryDelay: HOUR }, { retryAttempts: 1, wait: 25 * HOUR }] : [];
  const combined = [...tooLong, { permits: 2, take: 3 }, { shared: true, minHold: 13 * HOUR }];
  await inTurn<object>([...single, ...combined], (options, index) => see(everlock.acquire({ key: key + index, ...options })));
  await inTurn([{ lease: 5 }, { lease: 10_000 / 3 }, { wait: -3 }, { key: "" }, { maxHold: 0 }], (options) =>
    assert.rejects(everlock.lock({ key, ...options }), { code: "invalid_request" }));
});

onBoth("each pair of options", (everlock, see, key) => {
  const flags = ["fifo", "shared", "exclusive", "upgradable", "upgrade", "downgrade", "keepPlace", "keepPrecedence"];
  const all = [...flags.map((name) => ({ [name]: true })), { permits: 3 }, { take: 2 }, { minHold: HOUR }, { also: [] }];
  const pairs = all.flatMap((one, index) => all.slice(index).map((other): object => Object.assign({}, one, other)));
  return inTurn(pairs, (pair, index) => see(everlock.acquire({ key: key + index, wait: 0, ...pair, ...("also" in pair && { also: [`${key + index}+`] }) })));
});

onBoth("a prefix counts as a part of the key", (everlock, see) =>
  inTurn([0, 510, 511], (length) => see(everlock.acquire({ key: "k".repeat(length) }))), "p");

onBoth("the bounds of the other methods", async (everlock, see, key) => {
  await using lock = await everlock.lock({ key, ...once, upgradable: true });
  const held = { key, uuid: lock.uuid, shared: true };
  const times = [{}, { lease: 5 }, { extendBy: 0 }, { extendBy: 1, lease: 5 }, { lease: HOUR, validFor: 0.5 }, { lease: HOUR, validFor: 0 }];
  await inTurn(times, (time) => see(everlock.extend({ ...held, ...time } as ExtendOptions)));
  await inTurn([{ uuid: "" }, { minHold: 1 }, { also: ["b"] }, { permits: 2 }], (more) => see(everlock.release({ ...held, ...more })));
  await inTurn([{ cursor: "c" }, { prefix: "p".repeat(513) }, { prefix: key, leftovers: true }], (options) => see(everlock.list(options)));
  await inTurn(["", "7", "1".repeat(16)], (acquisition) => see(everlock.revoke({ key, acquisition })));
  await see(everlock.status({ key: "" }));
  await see(lock.extend(0.5));
  await see(lock.upgrade({ wait: -3 }));
});

onBoth("a request names the kind of its lock", (everlock, see, key) =>
  inTurn([[{ permits: 3 }, {}], [{}, { shared: true }]], async ([kind, other], index) => {
    const own = { key: key + index, uuid: "own", lease: HOUR };
    await everlock.acquire({ ...own, ...kind });
    await see(everlock.extend({ ...own, ...other }));
    await see(everlock.release({ ...own, ...other }));
    await see(everlock.acquire({ ...own, ...other, wait: 0, softFail: true }));
    await see(everlock.status({ key: own.key }));
  }));

onBoth("a request affects only the keys that it names", async (everlock, see, key) => {
  const { config } = await everlock.acquire({ key, ...once, also: [`${key}+`] });
  await see(everlock.extend({ key, uuid: config.uuid, extendBy: HOUR }));
  await see(everlock.release({ key, uuid: config.uuid }));
  await see(everlock.list({ prefix: key }));
  await see(everlock.extend(config));
  await see(everlock.release(config));
});

onBoth("repetitions and steps", async (everlock, see, key) => {
  const { config, step, fencingToken } = await everlock.acquire({ key, ...once });
  await see((await everlock.acquire(config)).fencingToken > fencingToken);
  const extended = await everlock.extend({ ...config, step });
  await see(everlock.release({ ...config, step }));
  await see(everlock.release({ ...config, step: extended.step }));
  await everlock.acquire(config);
  await see((await everlock.release({ ...config, step, softFail: true })).released);
  await see(everlock.status({ key }));
});

onBoth("conversions in single steps", (everlock, see, key) =>
  inTurn(["upgradable", "upgrade", "upgrade", "downgrade", "downgrade"], (name) => see(everlock.acquire({ key, ...once, uuid: "own", [name]: true }))));

onBoth("the minimum hold of each kind", (everlock, see, key) =>
  inTurn([{}, { shared: true }, { exclusive: true }], async (kind, index) => {
    const { config } = await everlock.acquire({ key: key + index, ...once, ...kind, minHold: 2 * HOUR });
    await see(everlock.release(config));
    await see(everlock.extend(config));
    await see(everlock.status({ key: config.key }));
    const job = { key: `${config.key}+`, ...once, ...kind, minHold: 2 * HOUR };
    await inTurn([1, 2], (run) => see(everlock.withLock(job, () => run)));
  }));

onBoth("a revoked lock stays until its release", async (everlock, see, key) => {
  const lock = await everlock.lock({ key, ...once });
  await see(everlock.revoke({ key }));
  await see(everlock.status({ key }));
  await see(everlock.acquire({ key, ...once }));
  await see(everlock.extend({ key, uuid: lock.uuid, lease: HOUR }));
  await assert.rejects(lock.extend(HOUR));
  await see(lock.release());
  await see(everlock.status({ key }));
});

onBoth("an endless wait outlasts a lock that is not renewed", (everlock, see, key) =>
  Promise.all([{ renew: false }, { maxHold: 1 }].map(async (kind, index) => {
    const stuck = await everlock.lock({ key: key + index, lease: 2_000, wait: Infinity, ...kind });
    await everlock.withLock({ key: stuck.key, wait: Infinity, fifo: true }, () => assert.equal(stuck.isHeld, false));
    await see(stuck.release());
  })));

onBoth("retries end an endless wait", async (everlock, see, key) => {
  await see(everlock.acquire({ key, ...once }));
  await assert.rejects(everlock.acquire({ key, wait: Infinity, retryAttempts: 1, retryDelay: 1 }), { code: "contended" });
});

const precedences: Record<string, Partial<AcquireOptions>[]> = {
  "a writer": [{ shared: true }, {}],
  "a writer of two keys": [{ shared: true }, { also: ["a second key"] }],
  "a wait for all permits": [{ permits: 2 }, { permits: 2, take: 2 }],
  "the head of a queue": [{ shared: true, fifo: true }, { fifo: true }],
};
for (const [name, [sharing, waiting]] of Object.entries(precedences)) {
  onBoth(`${name} keeps later requests out until it leaves`, async (everlock, see, key) => {
    const [request, controller] = [{ key, ...once, ...sharing }, new AbortController()];
    await everlock.acquire(request);
    const waiter = assert.rejects(everlock.lock({ key, wait: 60_000, signal: controller.signal, ...waiting }), { name: "AbortError" });
    await eventually("a request is refused", () => everlock.withLock(request, () => false).catch(({ code }) => code === "contended"));
    const later = everlock.withLock({ ...request, wait: 60_000 }, () => "granted");
    controller.abort();
    await Promise.all([waiter, see(later)]);
  });
}

onBoth("an extension beyond the maximum lease is refused, and leaves the lock", async (everlock, see, key) => {
  const { config } = await everlock.acquire({ key, ...once });
  await see(everlock.extend({ key, uuid: config.uuid, extendBy: 11.5 * HOUR }));
  await see(everlock.extend({ key, uuid: config.uuid, extendBy: HOUR }));
});
