// What the program around a call does: it reuses options, throws in hooks, replaces timers and makes many calls at once.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { getEventListeners, once } from "node:events";
import { type TestContext, after, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { promisify } from "node:util";
import { ConfigurationError, type Fetch, LockLostError, NotHeldError } from "@everlock/client";
import { Everlock, endpointOf, httpTest, isHttp } from "./client.js";
import { SOON, eventually, isFree, singleProxy } from "./servers.js";

const lease = 120_000;

// Passes a value that the types refuse.
const untyped = (value: unknown): never => value as never;

const server = await singleProxy("5m", "--node-timeout=10s");
after(() => server.stop());
const endpoint = endpointOf(server);
const everlock = new Everlock({ endpoint });

test("null stands for an option that is left out", async () => {
  const none = untyped({ signal: null });
  const nulls = Object.fromEntries(["signal", "wait", "lease", "also", "uuid", "minHold", "retryDelay", "step"].map((name) => [name, null]));
  const reader = await everlock.lock({ ...nulls, key: "nulls", timeLimit: untyped(null), upgradable: true });
  await reader.extend(lease, none);
  await reader.setTimeLimit(lease, untyped(null));
  await (await reader.upgrade(untyped({ signal: null, wait: null }))).release();
  const { config } = await everlock.acquire({ ...nulls, key: "nulls" });
  await everlock.extend(untyped({ ...config, lease, extendBy: null, signal: null }));
  assert.ok((await everlock.status(untyped({ key: "nulls", signal: null }))).remaining! > lease / 2);
  assert.equal((await everlock.list(untyped({ prefix: "nulls", signal: null }))).locks.length, 1);
  await everlock.release(untyped({ ...config, signal: null }));
  assert.ok(await isFree(server.url, "nulls"));
});

httpTest("null stands for an option of the client that is left out", async () => {
  const seen: (string | null)[] = [];
  const spy: Fetch = (url, init) => (seen.push(new Headers(init.headers).get("authorization")), fetch(url, init));
  await new Everlock(untyped({ endpoint, fetch: spy, apiKey: null, headers: null, timeoutMs: null, retry: { attempts: undefined } })).status({ key: "k" });
  assert.deepEqual(seen, [null]);
});

test("a call with a wrong argument names it, and takes no lock", async () => {
  const options = { key: "wrong", lease, minHold: lease };
  const mistakes: [RegExp, () => Promise<unknown>][] = [
    [/^signal is an object: it takes an AbortSignal/, () => everlock.lock({ ...options, signal: untyped(new AbortController()) })],
    [/^signal is an object/, () => everlock.acquire({ ...options, signal: untyped({ throwIfAborted() {} }) })],
    [/^wait is a bigint/, () => everlock.acquire({ ...options, wait: untyped(5n) })],
    [/^minHold is a string/, () => everlock.lock({ ...options, minHold: untyped("5") })],
    [/^permits is NaN: it takes a whole number$/, () => everlock.lock({ ...options, permits: NaN })],
    [/^the second argument of withLock is an object: it takes a function$/, () => everlock.withLock(options, untyped(Promise.resolve()))],
    [/^uuid is missing: release takes/, () => everlock.release(untyped({ key: "wrong" }))],
    [/^uuid is missing: extend takes/, () => everlock.extend(untyped({ key: "wrong", lease }))],
  ];
  await Promise.all(mistakes.map(([message, call]) => assert.rejects(call, { name: "InvalidRequestError", message })));
  await everlock.settled();
  assert.ok(await isFree(server.url, "wrong"));
});

test("a signal that throws leaves no lock behind", async () => {
  const { signal } = new AbortController();
  signal.addEventListener = (): never => assert.fail("on purpose");
  await assert.rejects(everlock.lock({ key: "throwing", lease, signal }), /on purpose/);
  await everlock.settled();
  assert.ok(await isFree(server.url, "throwing"));
});

test("one object can be the options of several calls at once", async () => {
  const url = new URL("file:///a");
  const options = { key: untyped(url) as string, also: ["a too"], lease };
  const first = everlock.lock(options);
  [url.pathname, options.also[0]] = ["b", "b too"];
  const second = everlock.acquire(options);
  [options.key, options.also[0]] = ["c", "c too"];
  const [lock, { config }] = await Promise.all([first, second]);
  assert.deepEqual([lock.key, Object.keys(lock.fencingTokens).toSorted()], ["file:///a", ["a too", "file:///a"]]);
  assert.deepEqual([config.key, config.also], ["file:///b", ["b too"]]);
  await Promise.all([lock.release(), everlock.release(config)]);
  assert.deepEqual(await Promise.all(["file:///a", "a too", "file:///b", "b too"].map((key) => isFree(server.url, key))), [true, true, true, true]);
});

test("a listener of a lock's signal has the asynchronous context of its call", async () => {
  const storage = new AsyncLocalStorage<string>();
  const contexts = ["first", "second"].map((key) => storage.run(key, async () => {
    const { signal } = await everlock.lock({ key, lease: 3_000, renew: false });
    return new Promise((resolve) => signal.addEventListener("abort", () => resolve(storage.getStore())));
  }));
  assert.deepEqual(await Promise.all(contexts), ["first", "second"]);
});

function printed(context: TestContext): () => string {
  const warn = context.mock.method(console, "warn", () => {});
  return () => warn.mock.calls.map((call) => call.arguments[0]).join("\n");
}

const FAILING = { throws: (): never => assert.fail("on purpose"), rejects: async (): Promise<never> => assert.fail("on purpose") };

for (const [way, hook] of Object.entries(FAILING)) {
  test(`an onWarning that ${way} changes no result, and the console gets the warning`, async (context) => {
    const output = printed(context);
    assert.equal(await new Everlock({ endpoint, onWarning: hook }).withLock(untyped({ key: way, ttl: 1 }), () => "done"), "done");
    assert.match(output(), /^everlock: onWarning has failed with .*on purpose, for this warning: "ttl" is not an option/m);
  });

  test(`an onReleaseFailure that ${way} does not replace the error of the work`, async (context) => {
    const output = printed(context);
    const client = new Everlock({ endpoint, onReleaseFailure: hook });
    await assert.rejects(client.withLock({ key: way, lease }, async (lock) => {
      await client.revoke({ key: way });
      await assert.rejects(lock.extend(lease), (error) => error instanceof LockLostError || error instanceof NotHeldError);
      throw new Error("of the work");
    }), /of the work/);
    await eventually("the failure is printed", () => /onReleaseFailure has failed with .*on purpose, for this error: the lock was lost/.test(output()));
  });
}

test("a hook that is no function is refused", () => {
  for (const name of ["onWarning", "onReleaseFailure", "onEvent"]) {
    assert.throws(() => new Everlock({ endpoint, [name]: "log" }), { name: "ConfigurationError", message: `${name} is a string: it takes a function` });
  }
});

test("a first client under fake timers does not let a later wait end the script", async () => {
  const blocker = await everlock.lock({ key: "timers", lease });
  const script = `
    import { mock } from "node:test";
    mock.timers.enable();
    const { Everlock } = await import("@everlock/${isHttp ? "client" : "node"}");
    const everlock = new Everlock({ endpoint: "${endpoint}", ${isHttp ? "" : "nodeTimeoutMs: 10_000"} });
    mock.timers.reset();
    everlock.withLock({ key: "timers", wait: Infinity, fifo: true }, () => console.log("worked"));`;
  const running = promisify(execFile)(process.execPath, ["--input-type=module", "--eval", script], { cwd: import.meta.dirname, timeout: 3 * SOON });
  await eventually("the script waits", async () => running.child.exitCode !== null || (await everlock.status({ key: "timers" })).queueLength > 0);
  await blocker.release();
  assert.equal((await running).stdout, "worked\n");
});

// The milliseconds for which this thread computes. They don't depend on the load of the machine.
function cpuTime(work: () => void): number {
  const before = process.threadCpuUsage();
  work();
  const { user, system } = process.threadCpuUsage(before);
  return (user + system) / 1_000;
}

// The time to begin this many calls with a uuid and one signal. They are aborted before anything is sent.
async function timeToBegin(client: Everlock, count: number): Promise<number> {
  const aborting = new AbortController();
  let calls: Promise<unknown>[] = [];
  const time = cpuTime(() => (calls = Array.from({ length: count }, (_, key) => client.lock({ key: `many ${key}`, uuid: "mine", signal: aborting.signal }))));
  aborting.abort();
  assert.ok((await Promise.allSettled(calls)).every(({ status }) => status === "rejected"));
  await nextTurn();
  assert.deepEqual(getEventListeners(aborting.signal, "abort"), []);
  return time;
}

test("a call with a uuid does not search all others", async () => {
  const [few, many] = [await timeToBegin(everlock, 1_000), await timeToBegin(everlock, 16_000)];
  assert.ok(many < 4 * 16 * Math.max(few, 10), `1,000 calls took ${few} ms, and 16,000 took ${many} ms`);
});

httpTest("a call with a uuid does not search all releases", async () => {
  const answering = new AbortController();
  const answered = once(answering.signal, "abort").then(() => assert.fail("no answer"));
  const client = new Everlock({ endpoint, retry: false, timeoutMs: lease, fetch: () => answered });
  const alone = await timeToBegin(client, 4_000);
  const releases = Array.from({ length: 12_000 }, (_, key) => client.release({ key: `released ${key}`, uuid: "mine" }));
  const beside = await timeToBegin(client, 4_000);
  answering.abort();
  await Promise.allSettled(releases);
  assert.ok(beside < 5 * Math.max(alone, 40), `the calls took ${alone} ms alone, and ${beside} ms beside the releases`);
});

test("a URL with very many separators is refused at once", () => {
  const run = " ".repeat(100_000);
  const urls = [`${endpoint}${run}x`, `${endpoint},${endpoint}${run}x`, `${endpoint}${"/".repeat(100_000)}x,${endpoint}?x=1`];
  const time = cpuTime(() => urls.forEach((url) => assert.throws(() => new Everlock({ endpoint: url }), ConfigurationError)));
  assert.ok(time < 2_000, `it took ${time} ms`);
});
