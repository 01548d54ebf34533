// The limit on the time between renewals, in the cases that testing/scenarios does not have.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock } from "@everlock/client";
import { type Server, devProxy, eventually } from "./servers.js";

// Without a limit, no test lasts until the first renewal.
const lease = 300_000;

let server: Server;
before(async () => {
  server = await devProxy();
});
after(() => server.stop());

// A client whose responses get the `renewWithin` that the function chooses for their request.
function client(choose: (request: Record<string, unknown>) => unknown): { everlock: Everlock; extensions: () => number } {
  let extensions = 0;
  const everlock = new Everlock({
    endpoint: server.url,
    fetch: async (url, init) => {
      extensions += Number(url.endsWith("/extend"));
      const response = await fetch(url, init);
      const renewWithin = choose(JSON.parse(String(init.body)));
      return Response.json({ ...((await response.json()) as object), renewWithin }, { status: response.status });
    },
  });
  return { everlock, extensions: () => extensions };
}

test("the response to a conversion sets the limit", async () => {
  const { everlock, extensions } = client((request) => (request["upgrade"] || request["downgrade"] ? 200 : undefined));
  const writer = await (await everlock.lock({ key: "converted", upgradable: true, lease })).upgrade();
  await eventually("the writer is renewed", () => extensions() > 0);
  const reader = await writer.downgrade();
  const earlier = extensions();
  await eventually("the reader is renewed", () => extensions() > earlier);
  await reader.release();
});

test("the program's own extension sets the limit, but does not lift it", async () => {
  const { everlock, extensions } = client((request) => (request["validFor"] && request["lease"] === lease ? 200 : undefined));
  await using lock = await everlock.lock({ key: "own", lease });
  await lock.extend(lease);
  await lock.extend(1_000);
  await eventually("the lock is renewed", () => extensions() > 5);
});

test("a lock without renewals gets none", async () => {
  const { everlock, extensions } = client((request) => (request["validFor"] ? 100 : 200));
  await using lock = await everlock.lock({ key: "unrenewed", lease, renew: false });
  await lock.extend(lease);
  await sleep(500);
  assert.equal(extensions(), 1);
});

test("an unusable value is ignored", async () => {
  await Promise.all([0, -5, null, "soon", 1e300].map(async (value) => {
    const { everlock, extensions } = client(() => value);
    await everlock.withLock({ key: `value ${value}`, lease }, () => sleep(500));
    assert.equal(extensions(), 0, String(value));
  }));
});
