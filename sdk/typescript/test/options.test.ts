// Options as programs without type checks pass them: wrong types, and misspelt names.

import assert from "node:assert/strict";
import { after, before, beforeEach, test } from "node:test";
import { ConfigurationError, InvalidRequestError } from "@everlock/client";
import { Everlock, type Link, anyServer, isAboutNodes, isHttp, linkTo } from "./client.js";
import { type Server, isFree } from "./servers.js";

// Passes a value that the types refuse.
const untyped = (value: unknown): never => value as never;

let server: Server;
let proxy: Link;
let everlock: Everlock;
const warnings: string[] = [];
const onWarning = (message: string): void => void (isAboutNodes(message) || warnings.push(message));
before(async () => {
  server = await anyServer();
  proxy = await linkTo(server);
});
after(async () => {
  await proxy.stop();
  await server.stop();
});
beforeEach(() => {
  proxy.seen.length = 0;
  warnings.length = 0;
  everlock = new Everlock({ endpoint: proxy.url, onWarning });
});

test("values that don't name a lock are refused by every method, and nothing is sent", async () => {
  const calls = [
    (options: object): Promise<unknown> => everlock.acquire(untyped({ ...options, softFail: true })),
    (options: object): Promise<unknown> => everlock.extend(untyped({ uuid: "u", lease: 1_000, ...options })),
    (options: object): Promise<unknown> => everlock.release(untyped({ uuid: "u", ...options })),
    (options: object): Promise<unknown> => everlock.status(untyped(options)),
    (options: object): Promise<unknown> => everlock.lock(untyped(options)),
    (options: object): Promise<unknown> => everlock.withLock(untyped(options), () => assert.fail("the routine ran")),
  ];
  const keys = [undefined, null, { id: 1 }, Object.create(null), Promise.resolve("k"), NaN, true, new Date(), Symbol("k")];
  const cases: [object, RegExp][] = [
    ...keys.map((key): [object, RegExp] => [{ key }, /^key is [\w ]+: it takes a string$/]),
    [{ key: ["a", "b"] }, /^key is an array: .* use also$/],
    [{ key: "k", also: ["a", undefined] }, /^a key in also is undefined/],
    [{ key: "k", also: "a" }, /^also is a string/],
    [{ key: "k", uuid: { id: 1 }, note: "n" }, /^uuid is an object/],
    [{ key: "k", note: { id: 1 } }, /^note is an object/],
  ];
  const refusals = calls.flatMap((call) =>
    cases.map(([options, message]) => assert.rejects(call(options), { name: "InvalidRequestError", message })));
  await Promise.all(refusals);
  await assert.rejects(everlock.acquire(untyped("k")), InvalidRequestError);
  await everlock.settled();
  assert.deepEqual(proxy.seen, []);
  assert.throws(() => new Everlock({ endpoint: proxy.url, prefix: untyped({ id: 1 }) }), ConfigurationError);
});

for (const [key, name] of [[0, "0"], [42n, "42"], [new URL("file:///report"), "file:///report"]] as const) {
  test(`the ${typeof key} ${name} names a lock`, async () => {
    await everlock.withLock({ key: untyped(key) }, async () => assert.equal(await isFree(server.url, name), false));
    assert.equal(await isFree(server.url, name), true);
  });
}

test("a prefix may be a number, and headers may be pairs", async () => {
  const client = new Everlock({ endpoint: proxy.url, prefix: untyped(7), headers: [["x-team", "billing"]] });
  await client.status({ key: "k" });
  if (isHttp) {
    assert.deepEqual(proxy.seen.map(({ body, headers }) => [body["key"], headers["x-team"]]), [["7:k", "billing"]]);
  }
  await client.withLock({ key: "k" }, async () => assert.equal(await isFree(server.url, "7:k"), false));
});

test("an unknown option is ignored, with one warning that names the likely option", async () => {
  const first = await everlock.acquire(untyped({ key: "typo-1", ttl: 60_000, retry_attempts: 0 }));
  assert.equal(first.acquired && first.config.lease, 10_000);
  await everlock.withLock(untyped({ key: "typo-2", laese: 1, timeoutMs: 1, "tenant\u202E": 1 }), () => {});
  await everlock.acquire(untyped({ key: "typo-3", ttl: 60_000, maxHold: 1_000, unset: undefined }));
  await everlock.extend(untyped({ ...first.config, extend_by: 1 }));
  await everlock.release(untyped({ ...first.config, softfail: true }));
  await assert.rejects(everlock.status(untyped({ name: "typo-1" })), InvalidRequestError);
  assert.deepEqual(warnings, [
    '"ttl" is not an option of acquire, and is ignored: did you mean lease?',
    '"retry_attempts" is not an option of acquire, and is ignored: did you mean retryAttempts?',
    '"laese" is not an option of lock, and is ignored: did you mean lease?',
    '"timeoutMs" is not an option of lock, and is ignored: did you mean lease or wait?',
    '"tenant\\u202e" is not an option of lock, and is ignored',
    '"maxHold" is not an option of acquire, and is ignored: use lock or withLock',
    '"extend_by" is not an option of extend, and is ignored: did you mean extendBy?',
    '"softfail" is not an option of release, and is ignored: did you mean softFail?',
    '"name" is not an option of status, and is ignored: did you mean key?',
  ]);
});

test("unknown options of the client are reported on the console by default", (context) => {
  const warn = context.mock.method(console, "warn", () => {});
  assert.ok(new Everlock(untyped({ endpoint: proxy.url, timeout: 1, retry: { retries: 1 } })));
  assert.deepEqual(warn.mock.calls.map((call) => call.arguments[0]), [
    'everlock: "timeout" is not an option of the client, and is ignored: did you mean timeoutMs?',
    'everlock: "retries" is not an option of retry, and is ignored: did you mean attempts?',
  ]);
});

test("the config of an acquire and a lock can be passed to later calls without a warning", async () => {
  const { config } = await everlock.acquire({ key: "quiet", wait: 0, retryAttempts: 0, exclusive: true, note: "n" });
  await everlock.extend({ ...config, extendBy: 1 });
  await everlock.status(config);
  await everlock.release(config);
  await everlock.release(await everlock.lock({ key: "quiet", renew: false }));
  assert.deepEqual(warnings, []);
});
