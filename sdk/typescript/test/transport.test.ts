// Lost, delayed and invalid responses, caches, and retries.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import {
  type ErrorCode,
  Everlock,
  EverlockError,
  type Fetch,
  RateLimitedError,
  TimeoutError,
  UnavailableError,
} from "@everlock/client";
import { type Fault, type FaultProxy, PASS, faultProxy, refuse, respond } from "./faults.js";
import { type Cluster, type Server, clusterProxy, devProxy, eventually, isFree } from "./servers.js";

let server: Server;
let cluster: Cluster;
let proxy: FaultProxy;
let everlock: Everlock;
before(async () => {
  server = await devProxy();
  cluster = await clusterProxy();
});
after(async () => {
  await cluster.stop();
  await server.stop();
});
beforeEach(async () => {
  proxy = await faultProxy(server.url);
  everlock = new Everlock({ endpoint: proxy.url, retry: { baseDelayMs: 10 } });
});
afterEach(async () => {
  proxy.always(() => PASS);
  await everlock.settled();
  // Late releases are not requests of the next test.
  await proxy.stop();
});

const HTML = "<html>Web server is returning an unknown error</html>";
const OF_HAPROXY = '{"acquired":false,"extended":false,"released":false,"code":"unavailable","message":"No response."}';
const OLD_GRANT = { acquired: true, message: null, config: { uuid: "another", lease: 60_000 }, fencingToken: 1 };

// The server handles the request, but the client does not get its response.
const LOST: Readonly<Record<string, Fault>> = {
  reset: { response: "reset" },
  cut: { response: "cut" },
  "520 with HTML": { response: { status: 520, body: HTML } },
  "530 with HTML": { response: { status: 530, body: HTML } },
  "502 with JSON": { response: { status: 502, body: '{"message":"Internal server error"}' } },
  "502 of HAProxy": { response: { status: 502, body: OF_HAPROXY } },
  "504 of HAProxy": { response: { status: 504, body: OF_HAPROXY } },
  "200 with HTML": { response: { status: 200, body: HTML } },
  "200 without a body": { response: { status: 200 } },
  "200 with other JSON": { response: { status: 200, body: '{"acquired":true,"extended":"yes"}' } },
  "200 from a cache": { response: { status: 200, body: JSON.stringify(OLD_GRANT) } },
  "403 with HTML": { response: { status: 403, body: HTML } },
  "404 with HTML": { response: { status: 404, body: HTML } },
  redirect: { response: { status: 302, headers: { location: "/login" } } },
};

const sent = (operation: string, key?: string): number =>
  proxy.seen.filter(({ path, body }) => path === `/lock/${operation}` && (key ?? body["key"]) === body["key"]).length;

const isAmbiguous = (error: EverlockError): boolean => error instanceof EverlockError && error.ambiguous;

test("an acquire without a valid response is repeated, and gets the same lock", async () => {
  for (const [key, fault] of Object.entries(LOST)) {
    proxy.seen.length = 0;
    proxy.plan(fault, fault);
    const { config } = await everlock.acquire({ key, lease: 60_000 });
    assert.deepEqual(proxy.seen.map(({ body }) => body["uuid"]), [config.uuid, config.uuid, config.uuid], key);
    await everlock.release(config);
    assert.ok(await isFree(server.url, key), key);
  }
});

test("an acquire that never gets a valid response leaves no lock behind", async () => {
  proxy.always(({ path, body }) => (path === "/lock/acquire" ? LOST[body["key"] as string]! : PASS));
  await Promise.all(Object.keys(LOST).map(async (key) => {
    await assert.rejects(everlock.acquire({ key, lease: 60_000 }), isAmbiguous, key);
    assert.equal(sent("acquire", key), 4, key);
  }));
  await everlock.settled();
  for (const key of Object.keys(LOST)) {
    assert.ok(await isFree(server.url, key), key);
  }
});

test("a release without a valid response is repeated, and may find no lock", async () => {
  for (const [key, fault] of Object.entries(LOST)) {
    const { config } = await everlock.acquire({ key, lease: 60_000 });
    proxy.plan(fault);
    assert.ok((await everlock.release(config)).released, key);
    assert.ok(await isFree(server.url, key), key);
  }
});

test("the repeated release of a permit succeeds while others hold permits", async () => {
  const permit = { key: "permits", permits: 2, lease: 60_000 };
  const [other, lock] = [await everlock.acquire(permit), await everlock.lock(permit)];
  proxy.plan({ response: "reset" });
  await lock.release();
  assert.ok(!lock.signal.aborted);
  await assert.rejects(everlock.release({ ...other.config, uuid: lock.uuid }), { status: 409, code: "held_by_another" });
  await everlock.release(other.config);
});

test("an extension to a lease without a valid response is repeated", async () => {
  for (const [key, fault] of Object.entries(LOST)) {
    const { config } = await everlock.acquire({ key, lease: 60_000 });
    proxy.plan(fault);
    const { validity } = await everlock.extend(config);
    assert.ok(validity > 50_000 && validity <= 60_000, key);
    assert.equal(sent("extend", key), 2);
    await everlock.release(config);
  }
});

test("an extension by a time is not repeated if it may have succeeded", async () => {
  const { config } = await everlock.acquire({ key: "extend", lease: 60_000 });
  const extend = { ...config, extendBy: 1_000 };
  for (const [name, fault] of Object.entries(LOST)) {
    proxy.plan(fault);
    await assert.rejects(everlock.extend(extend), isAmbiguous, name);
  }
  assert.equal(sent("extend"), Object.keys(LOST).length);
  proxy.plan(refuse(429, "too_many_requests"));
  assert.ok((await everlock.extend(extend)).extended, "the refused request was retried");
  await everlock.release(config);
});

test("withLock runs its routine once, under one lock, if every first response is invalid", async () => {
  for (const [key, fault] of Object.entries(LOST)) {
    const paths = new Set<string>();
    proxy.always(({ path }) => {
      const isFirst = !paths.has(path);
      paths.add(path);
      return isFirst ? fault : PASS;
    });
    let runs = 0;
    await everlock.withLock({ key, lease: 60_000 }, async () => {
      runs += 1;
      assert.equal(await isFree(server.url, key), false, key);
    });
    assert.equal(runs, 1);
    assert.ok(await isFree(server.url, key), key);
  }
});

test("an acquire that reaches the server after the client gave up is undone", async () => {
  const impatient = new Everlock({ endpoint: proxy.url, retry: false, timeoutMs: 50 });
  proxy.always(({ path }) => (path === "/lock/acquire" ? { late: 150 } : PASS));
  await assert.rejects(impatient.acquire({ key: "late", lease: 60_000, wait: 0 }), TimeoutError);
  await impatient.settled();
  assert.ok(sent("release") >= 2, "the first release is too early");
  assert.ok(await isFree(server.url, "late"));
});

test("an acquire times out if the server never responds, even if fetch ignores the signal", async () => {
  proxy.always(({ path }) => (path === "/lock/acquire" ? { response: "nothing" } : PASS));
  const ignoresSignal: Fetch = (url, { signal: _, ...init }) => fetch(url, init);
  await Promise.all([fetch, ignoresSignal].map(async (fetch, index) => {
    const key = `silence-${index}`;
    const retry = { attempts: 2, baseDelayMs: 1 };
    // A request may time out before it reaches the proxy, so they are counted here.
    let acquires = 0;
    const counting: Fetch = (url, init) => {
      if (String(url).endsWith("/lock/acquire")) acquires += 1;
      return fetch(url, init);
    };
    const impatient = new Everlock({ endpoint: proxy.url, timeoutMs: 50, retry, fetch: counting });
    await assert.rejects(impatient.acquire({ key, lease: 60_000, wait: 0 }), (error: TimeoutError) => {
      return error instanceof TimeoutError && error.ambiguous && error.code === "timeout";
    });
    assert.equal(acquires, 3);
    await impatient.settled();
    assert.ok(await isFree(server.url, key));
  }));
});

// Caches responses like Next.js 14, except with `no-store`.
function cachingFetch(): Fetch {
  const cache = new Map<string, Response>();
  return async (url, init) => {
    const id = `${url} ${init.body}`;
    const response = (init.cache === "no-store" ? undefined : cache.get(id)) ?? (await fetch(url, init));
    cache.set(id, response);
    return response.clone();
  };
}

test("responses from a cache are not used", async () => {
  const caching = new Everlock({ endpoint: server.url, fetch: cachingFetch() });
  const options = { key: "cached", uuid: "mine", retryAttempts: 0, softFail: true };
  assert.ok((await caching.acquire(options)).acquired);
  await caching.release(options);
  const other = await everlock.acquire({ key: "cached", lease: 60_000 });
  assert.equal((await caching.acquire(options)).acquired, false);
  await everlock.release(other.config);
});

test("if a runtime rejects the option `cache`, requests are sent without it", async () => {
  const used: (string | undefined)[] = [];
  const worker = new Everlock({
    endpoint: server.url,
    fetch: async (url, init) => {
      used.push(init.cache);
      if (init.cache !== undefined) {
        throw new Error("The 'cache' field on 'RequestInitializerDict' is not implemented.");
      }
      return fetch(url, init);
    },
  });
  await worker.withLock({ key: "worker" }, () => {});
  assert.deepEqual(used, ["no-store", undefined, undefined]);
});

test("a network error is not mistaken for a rejected `cache` option", async () => {
  const used: (string | undefined)[] = [];
  const client = new Everlock({
    endpoint: "http://cache.example",
    retry: { attempts: 1, baseDelayMs: 1 },
    fetch: async (_, init) => {
      used.push(init.cache);
      throw new TypeError("getaddrinfo ENOTFOUND cache.example");
    },
  });
  await assert.rejects(client.extend({ key: "k", uuid: "u", extendBy: 1 }), UnavailableError);
  await assert.rejects(client.release({ key: "k", uuid: "u" }), UnavailableError);
  assert.deepEqual(used, ["no-store", "no-store", "no-store"]);
});

test("errors that Next.js uses to control rendering are not changed", async () => {
  const dynamic = Object.assign(new Error("Dynamic server usage: no-store fetch"), { digest: "DYNAMIC_SERVER_USAGE" });
  let calls = 0;
  const client = new Everlock({
    endpoint: server.url,
    fetch: async () => {
      calls += 1;
      throw dynamic;
    },
  });
  await assert.rejects(client.withLock({ key: "k" }, () => {}), dynamic);
  await client.settled();
  assert.equal(calls, 1);
});

test("a repeated request waits only for the rest of the time", async () => {
  const holder = await everlock.acquire({ key: "rest", lease: 60_000 });
  const retries = { retryAttempts: 6, retryDelay: 60, retryJitter: 40 };
  for (const options of [{ wait: 600 }, retries]) {
    proxy.seen.length = 0;
    proxy.plan({ ...refuse(503, "draining"), slow: 400 });
    assert.equal((await everlock.acquire({ key: "rest", ...options, softFail: true })).acquired, false);
    const [first, second] = proxy.seen.map(({ body }) => body);
    assert.equal(first?.["wait"], "wait" in options ? 600 : undefined);
    assert.ok((second?.["wait"] as number) <= 200, `${second?.["wait"]} ms`);
  }
  await everlock.release(holder.config);
});

test("the timeout of an acquire is longer than its wait", async () => {
  const impatient = new Everlock({ endpoint: proxy.url, timeoutMs: 300, retry: false });
  for (const wait of [{ wait: 600 }, { retryAttempts: 6, retryDelay: 100 }, { retryAttempts: 600, retryDelay: 0 }]) {
    proxy.plan({ slow: 500 });
    await impatient.release((await impatient.acquire({ key: "slow", ...wait })).config);
  }
});

test("the client waits for Retry-After, in seconds or as a date", async () => {
  const date = new Date("2031-05-05T05:05:05Z");
  const headers: Readonly<Record<string, Record<string, string>>> = {
    seconds: { "retry-after": "1" },
    // The date is compared with the server's clock, not with the client's.
    date: { "retry-after": new Date(date.getTime() + 1_000).toUTCString(), date: date.toUTCString() },
  };
  proxy.always(({ body: { key } }) => (sent("acquire", key as string) === 1 ? respond(503, headers[key as string]) : PASS));
  await Promise.all(Object.keys(headers).map(async (key) => {
    await everlock.withLock({ key }, () => {});
    const [first, second] = proxy.seen.filter(({ body }) => body["key"] === key);
    assert.ok(second!.at - first!.at >= 990, `${key}: ${second!.at - first!.at} ms`);
  }));
});

test("a long Retry-After is reported at once", async () => {
  proxy.plan(refuse(429, "allowance_used", { "retry-after": "3600" }));
  await assert.rejects(everlock.acquire({ key: "later" }), (error: RateLimitedError) => {
    return error instanceof RateLimitedError && error.retryAfterMs === 3_600_000 && error.code === "allowance_used";
  });
  assert.equal(proxy.seen.length, 1);
});

test("permanent errors are not retried", async () => {
  const errors: [number, string | undefined, ErrorCode][] = [
    [400, "invalid_request", "invalid_request"],
    [409, "not_a_lock", "not_a_lock"],
    [403, "licence_invalid", "licence_invalid"],
    // Servers without codes.
    [400, undefined, "invalid_request"],
    [401, undefined, "unauthenticated"],
    [403, undefined, "forbidden"],
  ];
  for (const [status, code, expected] of errors) {
    proxy.seen.length = 0;
    proxy.always(() => refuse(status, code));
    const isExpected = (error: EverlockError): boolean => error.code === expected && !error.ambiguous;
    await assert.rejects(everlock.acquire({ key: "k" }), isExpected);
    await assert.rejects(everlock.extend({ key: "k", uuid: "u", extendBy: 10 }), isExpected);
    await assert.rejects(everlock.release({ key: "k", uuid: "u" }), isExpected);
    assert.equal(proxy.seen.length, 3);
  }
});

test("an outage of the nodes is reported, and leaves no lock behind", async () => {
  const client = new Everlock({ endpoint: cluster.url, retry: false });
  cluster.pause(3);
  try {
    await assert.rejects(client.acquire({ key: "outage", lease: 60_000, wait: 0 }), (error: UnavailableError) => {
      return error instanceof UnavailableError && error.code === "unavailable" && error.retryAfterMs === 1_000;
    });
    const soft = await client.acquire({ key: "outage", wait: 0, softFail: true });
    assert.equal(soft.acquired, false);
  } finally {
    cluster.resume();
  }
  await eventually("the lock is free", async () => {
    const got = await client.acquire({ key: "outage", wait: 0, softFail: true });
    return got.acquired && (await client.release(got.config)).released;
  });
});

test("a list of one endpoint may end with a comma", async () => {
  for (const end of [",", "/, "]) {
    assert.equal((await new Everlock({ endpoint: server.url + end }).status({ key: "comma" })).locked, false);
  }
});
