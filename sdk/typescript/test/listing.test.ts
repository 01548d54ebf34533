// Lists of locks, and revocations.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { InvalidRequestError, LockLostError, NotHeldError, UnavailableError } from "@everlock/client";
import { Everlock, type Link, anyServer, endpointOf, httpTest, linkTo } from "./client.js";
import { type Server } from "./servers.js";

let server: Server;
let proxy: Link;
let everlock: Everlock;
before(async () => {
  server = await anyServer();
  proxy = await linkTo(server);
  everlock = new Everlock({ endpoint: proxy.url, prefix: "billing", retry: { baseDelayMs: 10 } });
});
after(async () => {
  await proxy.stop();
  await server.stop();
});

test("list returns the locks under the client's prefix, page by page", async () => {
  const direct = new Everlock({ endpoint: endpointOf(server) });
  const keys = Array.from({ length: 600 }, (_, number) => `job:${number}`);
  const all = ["job:outside", ...keys.map((own) => `billing:${own}`)];
  for (let at = 0; at < all.length; at += 50) {
    // oxlint-disable-next-line no-await-in-loop -- each request at once would need a connection of its own
    await Promise.all(all.slice(at, at + 50).map((key) => direct.acquire({ key, lease: 120_000 })));
  }
  const first = await everlock.list({ prefix: "job:" });
  const second = await everlock.list({ prefix: "job:", cursor: first.cursor });
  assert.equal(second.cursor, null);
  const listed = [...first.locks, ...second.locks].map(({ key }) => key);
  assert.deepEqual([listed.length, new Set(listed)], [keys.length, new Set(keys)]);
  await assert.rejects(everlock.list({ cursor: first.cursor }), /list again without a cursor/);
  await assert.rejects(everlock.list("job:" as never), InvalidRequestError);
});

test("a revoked lock is lost at once, and released when the routine has ended", async () => {
  const order: string[] = [];
  let next: Promise<unknown> | undefined;
  const stuck = everlock.withLock({ key: "stuck", lease: 3_000, note: "web-1" }, async (lock) => {
    const { acquisition, note } = (await everlock.list({ prefix: "stuck" })).locks[0]!.holders[0]!;
    assert.equal(note, "web-1");
    await assert.rejects(everlock.revoke({ key: "stuck", acquisition: "1797545602484352" }), NotHeldError);
    next = everlock.withLock({ key: "stuck", wait: 20_000 }, () => order.push("next"));
    const lost = once(lock.signal, "abort");
    await everlock.revoke({ key: "stuck", acquisition });
    await lost;
    await sleep(300);
    order.push("stuck");
  });
  await assert.rejects(stuck, (error: LockLostError) => (error.cause as NotHeldError).code === "revoked");
  const holders = (await everlock.list({ prefix: "stuck" })).locks.flatMap((lock) => lock.holders);
  assert.ok(holders.every(({ revoked }) => !revoked), "it is released");
  await next;
  assert.deepEqual(order, ["stuck", "next"]);
});

httpTest("a revocation whose response is lost is repeated only with an acquisition", async () => {
  await everlock.acquire({ key: "lost", lease: 60_000 });
  const { acquisition } = (await everlock.list({ prefix: "lost" })).locks[0]!.holders[0]!;
  proxy.plan({ response: "reset" });
  await assert.rejects(everlock.revoke({ key: "lost" }), UnavailableError);
  proxy.plan({ response: "reset" });
  assert.equal((await everlock.revoke({ key: "lost", acquisition })).holders[0]!.revoked, true);
});
