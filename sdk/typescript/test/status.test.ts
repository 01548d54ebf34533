// The state of locks, with the notes of their holders.

import assert from "node:assert/strict";
import { after, before, beforeEach, test } from "node:test";
import { InvalidRequestError, UnavailableError, UnexpectedResponseError } from "@everlock/client";
import { Everlock, type Link, endpointOf, httpTest, linkTo } from "./client.js";
import { refuse, respond } from "./faults.js";
import { type Server, clusterProxy, eventually, pausedProxy } from "./servers.js";

const FREE = { locked: false, note: null, heldFor: null, remaining: null, queueLength: 0, permitsHeld: 0 };

let server: Server;
let proxy: Link;
let everlock: Everlock;
before(async () => {
  server = await clusterProxy();
  proxy = await linkTo(server);
});
after(async () => {
  await proxy.stop();
  await server.stop();
});
beforeEach(() => {
  proxy.mend();
  proxy.seen.length = 0;
  everlock = new Everlock({ endpoint: proxy.url, prefix: "billing", retry: { baseDelayMs: 10 } });
});

test("status shows whether a lock is held, and for how long", async () => {
  assert.deepEqual(await everlock.status({ key: "state" }), FREE);
  const { config } = await everlock.acquire({ key: "state", lease: 60_000 });
  const { heldFor, remaining, ...rest } = await everlock.status({ key: "state" });
  assert.deepEqual(rest, { locked: true, note: null, queueLength: 0, permitsHeld: 0 });
  assert.ok(heldFor! >= 0 && remaining! > 0 && remaining! <= 60_000, `${heldFor}, ${remaining}`);

  const waiting = everlock.acquire({ key: "state", wait: 20_000, fifo: true });
  await eventually("the request waits", async () => (await everlock.status({ key: "state" })).queueLength === 1);
  assert.equal((await everlock.status({ key: "state" })).waiters, 1);
  await everlock.release(config);
  await everlock.release((await waiting).config);
  // The servers count a client until it stops listening for releases.
  await eventually("no request waits", async () => (await everlock.status({ key: "state" })).waiters === undefined);
  assert.deepEqual(await everlock.status({ key: "state" }), FREE);
});

test("status shows the note of the holder", async () => {
  const noteOf = async (key: string): Promise<string | null> => (await everlock.status({ key })).note;
  const { config } = await everlock.acquire({ key: "note", uuid: "mine", note: "web-1 #2" });
  assert.equal(config.uuid, "mine#web-1 #2");
  assert.equal(await noteOf("note"), "web-1 #2");
  await everlock.extend(config);
  await everlock.release(config);
  await everlock.withLock({ key: "note", note: "импорт" }, async (lock) => {
    assert.match(lock.uuid, /^[0-9a-f-]{36}#импорт$/);
    assert.equal(await noteOf("note"), "импорт");
  });
  assert.deepEqual(await everlock.status({ key: "note" }), FREE);
  await assert.rejects(everlock.lock({ key: "note", note: "x".repeat(92) }), InvalidRequestError);
});

test("status shows the pause", async (t) => {
  const paused = await pausedProxy();
  t.after(() => paused.stop());
  const client = new Everlock({ endpoint: endpointOf(paused) });
  await eventually("the node is reached", () => client.status({ key: "k" }).then(() => true, () => false));
  const { pausedFor, warning, ...rest } = await client.status({ key: "k" });
  assert.deepEqual(rest, FREE);
  assert.ok(pausedFor! > 1_000 && pausedFor! < 60_000, String(pausedFor));
  assert.match(warning!, /paused/);
});

httpTest("status is retried after a lost response or an outage", async () => {
  for (const fault of [{ response: "reset" }, { response: "cut" }, respond(502, {}, "<html>"), refuse(503)] as const) {
    proxy.seen.length = 0;
    proxy.plan(fault);
    assert.deepEqual(await everlock.status({ key: "retried" }), FREE);
    assert.deepEqual(proxy.seen.map(({ path }) => path), ["/lock/status", "/lock/status"]);
  }
});

test("status rejects a bad key, and in an outage", async () => {
  await assert.rejects(everlock.status({ key: "x".repeat(600) }), InvalidRequestError);
  proxy.cut("status");
  await assert.rejects(everlock.status({ key: "k" }), UnavailableError);
});

httpTest("status rejects with the errors of the server", async () => {
  const problem = (status: number, code: string) => respond(status, {}, JSON.stringify({ code, message: "refused" }));
  await assert.rejects(everlock.status({ key: "x".repeat(600) }), InvalidRequestError);
  proxy.plan(problem(404, "not_found"));
  await assert.rejects(everlock.status({ key: "k" }), (error: UnexpectedResponseError) => {
    return error instanceof UnexpectedResponseError && error.code === "not_found";
  });
  assert.equal(proxy.seen.length, 2, "these errors are not retried");
  proxy.always(() => problem(503, "unavailable"));
  await assert.rejects(everlock.status({ key: "k" }), UnavailableError);
  assert.equal(proxy.seen.length, 6);
});
