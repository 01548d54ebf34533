// Locks on a single server that loses its data.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ContendedError } from "@everlock/client";
import { Everlock, endpointOf, isAboutNodes } from "./client.js";
import { eventually, singleProxy } from "./servers.js";

test("each kind of lock outlives a restart", async (context) => {
  const server = await singleProxy("9s");
  context.after(() => server.stop());
  const warnings: string[] = [];
  const everlock = new Everlock({ endpoint: endpointOf(server), onWarning: (warning) => void (isAboutNodes(warning) || warnings.push(warning)) });
  const lease = 9_000;
  const locks = [
    await everlock.lock({ key: "whole", lease }),
    await everlock.lock({ key: "b", also: ["a"], lease }),
    await everlock.lock({ key: "permits", permits: 3, take: 2, lease }),
    await (await everlock.lock({ key: "upgraded", upgradable: true, lease })).upgrade(),
    await (await everlock.lock({ key: "downgraded", lease })).downgrade(),
  ];

  await server.restart();
  const isReady = async (): Promise<boolean> => (await fetch(`${server.url}/readyz`)).ok;
  await eventually("the node waits", async () => !(await isReady()));
  await eventually("the node votes", isReady);
  const keys = ["whole", "a", "b", "permits", "upgraded", "downgraded"];
  await Promise.all(keys.map((key) => assert.rejects(everlock.acquire({ key, lease, wait: 0 }), ContendedError, key)));
  // The release of a lost lock rejects.
  await Promise.all(locks.map((lock) => lock.release()));
  assert.deepEqual(warnings, []);
});

test("work that ends within its validity succeeds, although the server has lost its lock", async (context) => {
  const server = await singleProxy("5m");
  context.after(() => server.stop());
  const failures: unknown[] = [];
  const everlock = new Everlock({ endpoint: endpointOf(server), onReleaseFailure: (error) => void failures.push(error) });
  const waits = async (): Promise<boolean> =>
    (await fetch(`${server.url}/readyz?for=holders`)).ok && !(await fetch(`${server.url}/readyz`)).ok;
  const isConnected = async (): Promise<boolean> => everlock.status({ key: "k" }).then(() => true, () => false);
  const result = await everlock.withLock({ key: "k", lease: 300_000 }, async () => {
    await server.restart();
    await eventually("the node waits", waits);
    // The addon has its own connection, and may open it later than the proxy.
    await eventually("the client is connected", isConnected);
    return "done";
  });
  assert.deepEqual([result, failures], ["done", []]);
});
