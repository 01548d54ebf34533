// Long waits, outages of a proxy, and several proxies.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ConfigurationError, ContendedError, type Fetch, InvalidRequestError, UnavailableError } from "@everlock/client";
import { Everlock, type Link, anyServer, endpointOf, httpTest, isHttp, linkTo } from "./client.js";
import { PASS, refuse, respond } from "./faults.js";
import { type Server, eventually, singleProxy } from "./servers.js";

const LONG = 120_000;
const DOWN = { drop: true, response: "reset" } as const;
const retry = { baseDelayMs: 10 };

let server: Server;
let direct: Everlock;
let first: Link;
let second: Link;
before(async () => {
  server = await anyServer("--max-wait", "2s");
  direct = new Everlock({ endpoint: endpointOf(server) });
});
after(() => server.stop());
beforeEach(async () => {
  [first, second] = await Promise.all([linkTo(server), linkTo(server)]);
});
afterEach(() => Promise.all([first.stop(), second.stop()]));

test("an outage is reported at the end of the wait, or at once without retries", async () => {
  first.cut("acquire");
  const started = performance.now();
  await assert.rejects(new Everlock({ endpoint: first.url, retry }).acquire({ key: "k", wait: 1_500 }), UnavailableError);
  assert.ok(performance.now() - started >= 1_490);
  first.seen.length = 0;
  await assert.rejects(new Everlock({ endpoint: first.url, retry: false }).acquire({ key: "k", wait: LONG }), UnavailableError);
  assert.equal(first.seen.length, isHttp ? 1 : 0);
});

test("a wait can be longer than the proxy allows for one request", async () => {
  const holder = await direct.acquire({ key: "long", lease: LONG, wait: 0 });
  const started = performance.now();
  await assert.rejects(direct.acquire({ key: "long", wait: 3_000 }), ContendedError);
  assert.ok(performance.now() - started >= 2_900);
  const waiting = direct.acquire({ key: "long", wait: 3_600_000 });
  await sleep(2_500);
  await direct.release(holder.config);
  assert.equal((await waiting).config.wait, 3_600_000);
});

// The waits of an acquire whose first request gets this refusal.
async function waitsAfter(key: string, refusal?: object): Promise<unknown[]> {
  first.seen.length = 0;
  first.plan(refusal ? respond(400, {}, JSON.stringify({ acquired: false, code: "invalid_request", ...refusal })) : PASS);
  await new Everlock({ endpoint: first.url }).acquire({ key, wait: LONG });
  return first.seen.map(({ body }) => body["wait"]);
}

httpTest("a refused wait becomes maxWait", async () => {
  assert.deepEqual(await waitsAfter("limit"), [25_000, 2_000]);
  assert.deepEqual(await waitsAfter("reworded", { message: "too long", maxWait: 700 }), [25_000, 700]);
  await assert.rejects(waitsAfter("unnamed", { message: "wait is 25000" }), InvalidRequestError);
  await assert.rejects(waitsAfter("none", { message: "too long", maxWait: 0 }), InvalidRequestError);
  await assert.rejects(waitsAfter("same", { message: "too long", maxWait: 25_000 }), InvalidRequestError);
});

for (const [name, kind] of Object.entries({ writer: { exclusive: true }, "queued writer": { exclusive: true, fifo: true }, upgrade: { upgrade: true } })) {
  httpTest(`the wait of the ${name} has short requests, and no reader gets in between them`, async () => {
    const reading = { key: name, shared: true, lease: LONG, wait: 0 };
    const reader = await direct.acquire(reading);
    const own = "upgrade" in kind ? (await direct.acquire({ ...reading, upgradable: true })).config.uuid : "writer";
    const overtaken: boolean[] = [];
    const between: Fetch = async (url, init) => {
      const response = await fetch(url, init);
      if (response.status === 409 && overtaken.length === 0) {
        overtaken.push((await direct.acquire({ ...reading, softFail: true })).acquired);
        await direct.release(reader.config);
      }
      return response;
    };
    await new Everlock({ endpoint: first.url, fetch: between }).acquire({ ...kind, key: name, uuid: own, wait: LONG / 2 });
    assert.deepEqual(overtaken, [false]);
    assert.ok(first.seen.every(({ body }) => Number(body["wait"]) <= 25_000));
  });
}

httpTest("a repeated request does not ask for a longer wait than the proxy allows", async () => {
  first.plan(DOWN);
  assert.equal(await new Everlock({ endpoint: first.url, retry }).withLock({ key: "default" }, () => "done"), "done");
});

for (const [name, fault] of Object.entries({ "is down": DOWN, "shuts down": refuse(503, "draining") })) {
  httpTest(`if a proxy ${name}, the client uses the next one, and stays with it`, async () => {
    const everlock = Everlock.fromEnv({ retry }, { EVERLOCK_ENDPOINT: `${first.url}/, ${second.url}` });
    first.always(() => fault);
    await everlock.withLock({ key: name, wait: 0 }, () => {});
    assert.deepEqual([first.seen.length, second.seen.length], [1, 2]);
    first.always(() => PASS);
    second.always(() => fault);
    await everlock.withLock({ key: name, wait: 0 }, () => {});
    assert.deepEqual([first.seen.length, second.seen.length], [3, 3]);
  });
}

httpTest("an error of the lock is no failure of the proxy", async () => {
  const everlock = new Everlock({ endpoint: `${first.url},${second.url}` });
  await everlock.withLock({ key: "busy" }, () => assert.rejects(everlock.acquire({ key: "busy", wait: 0 }), ContendedError));
  assert.equal(second.seen.length, 0);
});

httpTest("each URL is checked", () => {
  assert.throws(() => new Everlock({ endpoint: `${first.url}/a,http://user@127.0.0.1` }), ConfigurationError);
});

test("a wait does not last for the pause after a restart", async (context) => {
  const single = await singleProxy("25s");
  context.after(() => single.stop());
  const everlock = new Everlock({ endpoint: endpointOf(single) });
  await single.restart();
  await eventually("the pause begins", async () => Number((await fetch(`${single.url}/readyz`)).headers.get("retry-after")) > 5);
  const waits = [{ wait: 0 }, { wait: 1_000 }, { retryAttempts: 0 }, { wait: 1_000, retryAttempts: 1 }];
  await Promise.all(waits.map((wait, index) =>
    assert.rejects(everlock.withLock({ key: `pause-${index}`, ...wait }, () => {}), UnavailableError)));
});

httpTest("a single attempt goes to the next proxy instead of waiting for the first", async () => {
  first.always(() => refuse(503, "unavailable", { "retry-after": "300" }));
  const everlock = new Everlock({ endpoint: `${first.url},${second.url}` });
  assert.equal(await everlock.withLock({ key: "next", wait: 0 }, () => "done"), "done");
});

for (const [status, code] of [[409, "queue_full"], [429, "too_many_requests"], [409, "contended"]] as const) {
  httpTest(`a wait continues after an early ${code}`, async () => {
    first.plan(refuse(status, code), refuse(status, code));
    const everlock = new Everlock({ endpoint: first.url, retry: { ...retry, attempts: 1 } });
    assert.equal(await everlock.withLock({ key: code, wait: 20_000 }, () => "done"), "done");
  });
}

test("errors name the key", async () => {
  await direct.acquire({ key: "shown", lease: LONG, wait: 0 });
  await assert.rejects(direct.acquire({ key: "shown", wait: 0 }), /"shown"/);
  await assert.rejects(direct.release({ key: "shown", uuid: "other" }), /"shown"/);
  await assert.rejects(direct.withLock({ key: "expires", lease: 1_000, renew: false }, () => sleep(1_100)), /"expires"/);
});

httpTest("errors name the key and the proxy", async () => {
  const everlock = new Everlock({ endpoint: first.url, retry: false });
  const isNamed = ({ message }: Error): boolean => message.includes('"named"') && message.includes(first.url);
  const { config } = await direct.acquire({ key: "named", lease: LONG, wait: 0 });
  await assert.rejects(everlock.acquire({ key: "named", wait: 0 }), isNamed);
  first.plan(DOWN, { drop: true, response: "nothing" });
  await assert.rejects(everlock.release(config), isNamed);
  await assert.rejects(new Everlock({ endpoint: first.url, retry: false, timeoutMs: 50 }).status({ key: "named" }), isNamed);
  await assert.rejects(direct.withLock({ key: "ends", lease: 1_000, renew: false }, () => sleep(1_100)), /"ends"/);
});
