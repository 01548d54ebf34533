// The methods, options and errors of the client, as in programs that use Evermind.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { inspect } from "node:util";
import {
  AuthenticationError,
  ConfigurationError,
  ContendedError,
  InvalidRequestError,
  NotHeldError,
  RateLimitedError,
  UnavailableError,
  UnexpectedResponseError,
} from "@everlock/client";
import { Everlock, Evermind, type Link, anyServer, endpointOf, httpTest, isHttp, linkTo } from "./client.js";
import { refuse, respond } from "./faults.js";
import { type Server, isFree } from "./servers.js";

let server: Server;
let proxy: Link;
before(async () => {
  server = await anyServer();
  proxy = await linkTo(server);
});
after(async () => {
  await proxy.stop();
  await server.stop();
});

test("the example of Evermind works", async () => {
  const evermind = new Evermind({ apiKey: "YOUR_API_KEY", endpoint: endpointOf(server), ...(!isHttp && { identity: "anonymous" }) });
  const response = await evermind.acquire({ key: "example", lease: 5000 });
  assert.ok(response.acquired);
  const uuid = response.config.uuid;
  const extended = await evermind.extend({ key: "example", uuid, extendBy: 2000 });
  assert.ok(extended.extended);
  const released = await evermind.release({ key: "example", uuid, softFail: true });
  assert.ok(released.released);
  const result = await evermind.withLock({ key: "example" }, async () => "done");
  assert.equal(result, "done");
});

httpTest("requests contain the content type, the API key and the caller's headers", async () => {
  const everlock = new Everlock({ endpoint: `${proxy.url}/`, apiKey: "secret-1", headers: { "x-tenant": "t" } });
  await everlock.withLock({ key: "headers" }, () => {});
  const { path, headers } = proxy.seen.at(-1)!;
  assert.equal(path, "/lock/release");
  assert.equal(headers["content-type"], "application/json");
  assert.equal(headers["authorization"], "Bearer secret-1");
  assert.equal(headers["x-tenant"], "t");
});

httpTest("errors and inspected objects contain no secrets", async () => {
  const everlock = new Everlock({ endpoint: "http://127.0.0.1:1", apiKey: "secret-2", retry: false });
  const error: unknown = await everlock.extend({ key: "k", uuid: "u", extendBy: 1 }).catch((error: unknown) => error);
  assert.ok(error instanceof UnavailableError);
  const shown = inspect([everlock, error], { depth: 20, showHidden: true });
  assert.ok(!shown.includes("secret-2"), shown);
  for (const options of [
    { endpoint: "http://127.0.0.1:1", apiKey: "secret-3\n" + "x" },
    { endpoint: "http://user:secret-3#@host" },
    { endpoint: "http://user:secret-3@host" },
  ]) {
    assert.throws(() => new Everlock(options), (error: Error) => {
      return error instanceof ConfigurationError && !inspect(error, { depth: 20 }).includes("secret-3");
    });
  }
});

test("a prefix is put before every key, and results contain the key without it", async () => {
  const billing = new Everlock({ endpoint: endpointOf(server), prefix: "billing" });
  const { config } = await billing.acquire({ key: "invoice" });
  assert.equal(config.key, "invoice");
  assert.equal(await isFree(server.url, "billing:invoice"), false);
  assert.equal(await isFree(server.url, "invoice"), true);
  const refused = await billing.acquire({ key: "invoice", retryAttempts: 0, softFail: true });
  assert.equal(refused.config?.key, "invoice");
  await billing.extend({ ...config, extendBy: 10 });
  await billing.release(config);
  assert.equal(await isFree(server.url, "billing:invoice"), true);
});

httpTest("a client uses the environment variables of the command line", async () => {
  const lockedKey = async (environment: Record<string, string>, options = {}): Promise<unknown> => {
    const everlock = Everlock.fromEnv(options, environment);
    await everlock.release((await everlock.acquire({ key: "k" })).config);
    const { headers, body } = proxy.seen.at(-1)!;
    return [headers.authorization, body["key"]];
  };
  const everlock = { EVERLOCK_ENDPOINT: ` ${proxy.url} `, EVERLOCK_API_KEY: " one ", EVERLOCK_PREFIX: "billing" };
  const evermind = { EVERMIND_BASE_URL: proxy.url, EVERMIND_API_KEY: "two", EVERLOCK_API_KEY: " " };
  assert.deepEqual(await lockedKey(everlock), ["Bearer one", "billing:k"]);
  assert.deepEqual(await lockedKey({ ...everlock, ...evermind }), ["Bearer two", "billing:k"]);
  assert.deepEqual(await lockedKey({ ...evermind, EVERLOCK_PREFIX: "" }), ["Bearer two", "k"]);
  assert.deepEqual(await lockedKey({ ...evermind, EVERLOCK_PREFIX: "  " }), ["Bearer two", "k"]);
  await assert.rejects(lockedKey({ ...evermind, EVERLOCK_PREFIX: " a " }), ConfigurationError);
  assert.deepEqual(await lockedKey(everlock, { prefix: undefined, apiKey: "three" }), ["Bearer three", "billing:k"]);
  assert.deepEqual(await lockedKey(everlock, { prefix: "" }), ["Bearer one", "k"]);
  assert.ok(Evermind.fromEnv({ endpoint: endpointOf(server) }, {}) instanceof Evermind);
  for (const endpoint of [" ", "unix:/run/everlock.sock"]) {
    assert.throws(() => Everlock.fromEnv({}, { EVERLOCK_ENDPOINT: endpoint }), ConfigurationError);
  }
});

test("a lock that is not available is an error, or a result with softFail", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  const { config } = await everlock.acquire({ key: "refused", lease: 60_000 });
  const again = { key: "refused", retryAttempts: 1, retryDelay: 1 };
  await assert.rejects(everlock.acquire(again), (error: ContendedError) => {
    assert.ok(error instanceof ContendedError);
    assert.deepEqual([error.code, error.status, error.attempts], ["contended", isHttp ? 409 : undefined, 2]);
    assert.ok(error.retryAfterMs! > 50_000 && error.retryAfterMs! <= 60_000);
    assert.equal(error.requestId !== undefined, isHttp);
    return true;
  });
  const soft = await everlock.acquire({ ...again, softFail: true });
  assert.ok(!soft.acquired);
  assert.deepEqual([soft.code, soft.config?.key, soft.lockAcquisitionAttempts], ["contended", "refused", 2]);

  const other = { key: "refused", uuid: "other", extendBy: 10 };
  const nothing = { key: "nothing", uuid: config.uuid, extendBy: 10 };
  for (const [options, code] of [[other, "held_by_another"], [nothing, "not_held"]] as const) {
    const isNotHeld = (error: NotHeldError): boolean =>
      error instanceof NotHeldError && error.code === code && error.heldByAnother === (code === "held_by_another");
    await assert.rejects(everlock.extend(options), isNotHeld);
    await assert.rejects(everlock.release(options), isNotHeld);
    const extended = await everlock.extend({ ...options, softFail: true });
    assert.ok(!extended.extended && extended.code === code);
    const released = await everlock.release({ ...options, softFail: true });
    assert.ok(!released.released && released.code === code);
  }
});

test("`wait` sets how long an acquire waits, not the number of retries", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  const holder = await everlock.acquire({ key: "wait", lease: 60_000 });
  const once = await everlock.acquire({ key: "wait", wait: 0, softFail: true });
  assert.ok(!once.acquired && once.lockAcquisitionAttempts === 1);
  // The default of ten retries would end after 10 ms.
  const waiting = everlock.acquire({ key: "wait", wait: 15_000, retryDelay: 1 });
  setTimeout(() => void everlock.release(holder.config), 500);
  await everlock.release((await waiting).config);
});

test("an invalid request is an error that names the field, also with softFail", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  const names = (field: string) => (error: Error): boolean =>
    error instanceof InvalidRequestError && error.message.startsWith(`${field} `);
  await assert.rejects(everlock.acquire({ key: "" }), names("key"));
  await assert.rejects(everlock.acquire({ key: "k", lease: 1, softFail: true }), names("lease"));
  await assert.rejects(everlock.acquire({ key: "k", retryAttempts: -1 }), names("retryAttempts"));
  await assert.rejects(everlock.acquire({ key: "k", retryDelay: Infinity }), names("retryDelay"));
  await assert.rejects(everlock.acquire({ key: "k", wait: Number.NaN }), names("wait"));
  await assert.rejects(everlock.extend({ key: "k", uuid: "u", extendBy: 0.5 }), names("extendBy"));
  await assert.rejects(everlock.release({ key: "k", uuid: "" }), names("uuid"));
});

test("a key can be any text", async () => {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  for (const key of ['"quotes"', "{braces}", "line\nbreak", "nul\0", "co:lon", "ключ 🔒", "x".repeat(512)]) {
    assert.equal(await everlock.withLock({ key }, (lock) => lock.key), key);
  }
});

httpTest("the class of an error depends on its code, or on its status if it has no code", async () => {
  const everlock = new Everlock({ endpoint: proxy.url, retry: false });
  for (const [fault, code, kind] of [
    [refuse(409, "queue_full"), "queue_full", ContendedError],
    [refuse(409, "not_a_lock"), "not_a_lock", InvalidRequestError],
    [refuse(429, "too_many_requests"), "too_many_requests", RateLimitedError],
    [refuse(503, "draining"), "draining", UnavailableError],
    [refuse(409, "of_a_newer_server"), "of_a_newer_server", ContendedError],
    [refuse(503), "unavailable", UnavailableError],
    [respond(401, {}, "<html>"), "unauthenticated", AuthenticationError],
    [respond(413, {}, "<html>"), "body_too_large", InvalidRequestError],
    [respond(522, {}, "<html>"), "unavailable", UnavailableError],
    [respond(404, {}, "<html>"), "unexpected_response", UnexpectedResponseError],
    [respond(200, {}, "<html>"), "unexpected_response", UnexpectedResponseError],
    [respond(302, {}, "<html>"), "unexpected_response", UnexpectedResponseError],
  ] as const) {
    proxy.always(() => fault);
    const error: unknown = await everlock.acquire({ key: "k" }).catch((error: unknown) => error);
    assert.ok(error instanceof kind && error.code === code, inspect(error));
  }
});

httpTest("invalid client options are an error", () => {
  for (const options of [
    { endpoint: "" },
    { endpoint: "127.0.0.1:8080" },
    { endpoint: "ftp://host" },
    { endpoint: "http://host/?a" },
    { endpoint: "http://host", timeoutMs: 0 },
    { endpoint: "http://host", timeoutMs: Number.NaN },
    { endpoint: "http://host", retry: { attempts: -1 } },
  ]) {
    assert.throws(() => new Everlock(options), ConfigurationError, JSON.stringify(options));
  }
});
