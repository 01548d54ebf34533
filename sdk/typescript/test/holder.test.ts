// The holder in the error for a contended lock, with a server and with the test double.

import assert from "node:assert/strict";
import { hostname } from "node:os";
import { after, before, test } from "node:test";
import { inspect } from "node:util";
import { ContendedError, FakeEverlock, type LockOptions } from "@everlock/client";
import { Everlock, anyServer, endpointOf } from "./client.js";
import { type Server } from "./servers.js";

let server: Server;
before(async () => {
  server = await anyServer();
});
after(() => server.stop());

// The error of a `request` while another call has the lock with these options. It shows no owner id.
function refusalBy(everlock: Everlock, options: Partial<LockOptions>, request: Partial<LockOptions> = {}): Promise<ContendedError> {
  return everlock.withLock({ ...options, key: "k" }, async ({ uuid }) => {
    const error: unknown = await everlock.lock({ ...request, key: "k", wait: 0 }).catch((refusal: unknown) => refusal);
    assert.ok(error instanceof ContendedError, String(error));
    assert.ok(!inspect(error, { depth: null }).includes(uuid.split("#")[0]!));
    return error;
  });
}

for (const Client of [Everlock, FakeEverlock]) {
  test(`the error of ${Client.name} names the holder and the rest of its lease`, async () => {
    const everlock = new Client({ endpoint: endpointOf(server) });
    const { holder, message, retryAfterMs } = await refusalBy(everlock, {});
    assert.equal(holder, `${hostname()} pid ${process.pid}`);
    assert.ok(message.startsWith(`the lock is held by "${holder}": its lease ends in ${retryAfterMs} ms at the latest, unless it is renewed (`), message);
    assert.equal((await refusalBy(everlock, { permits: 2, take: 2, note: "both" }, { permits: 2 })).holder, "both");
    assert.equal((await refusalBy(everlock, { note: "writer" }, { shared: true })).holder, "writer");
    assert.equal((await refusalBy(everlock, { shared: true })).holder, undefined);
    const unknown = await refusalBy(everlock, { uuid: "owner-without-a-note" });
    assert.equal(unknown.holder, undefined);
    assert.doesNotMatch(unknown.message, /held by "/);
    const job = { key: "job", minHold: 60_000, wait: 0 };
    await everlock.withLock({ ...job, note: "has run it" }, () => {});
    await assert.rejects(everlock.lock(job), { holder: "has run it" });
    const soft = await everlock.withLock({ key: "k", note: "web-1" }, () => everlock.acquire({ key: "k", wait: 0, softFail: true }));
    assert.equal(soft.acquired || soft.holder, "web-1");
  });

  test(`a note stays text in the message of ${Client.name}`, async () => {
    const note = 'a\nb\u001b[2J\u009b\u2028\u202e"<b>$&';
    const { holder, message } = await refusalBy(new Client({ endpoint: endpointOf(server) }), { uuid: `secret-owner#${note}` });
    assert.equal(holder, note);
    assert.match(message, /^the lock is held by "a\\nb\\u[ -~]+\\"<b>\$&": its lease [ -~]+$/);
  });
}

// A server names the reader whose lease ends first.
for (const [lease, expected] of [[20_000, "other"], [40_000, undefined]] as const) {
  test(`a refused upgrade never names its own reader, beside another one with a lease of ${lease} ms`, async () => {
    const everlock = new Everlock({ endpoint: endpointOf(server) });
    await using own = await everlock.lock({ key: "upgraded", upgradable: true, lease: 30_000, note: "own" });
    const upgrade = (): Promise<unknown> => own.upgrade({ wait: 0 }).catch((refusal: unknown) => refusal);
    const error = await everlock.withLock({ key: "upgraded", shared: true, lease, note: "other" }, upgrade);
    assert.ok(error instanceof ContendedError, String(error));
    assert.equal(error.holder, expected);
    assert.doesNotMatch(error.message, /"own"/);
  });
}
