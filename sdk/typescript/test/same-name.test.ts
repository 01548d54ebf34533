// The same name is the same lock for this package, plain HTTP, the command line and the Rust library.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { Everlock, endpointOf } from "./client.js";
import { type Cluster, built, clusterProxy } from "./servers.js";

const NAME = "invoices:2026-11";

type Release = () => Promise<unknown>;

let cluster: Cluster;
before(async () => {
  cluster = await clusterProxy();
});
after(async () => {
  await cluster.stop();
});

// Each client attempts once to acquire the lock. It returns a function that releases the lock, or nothing
// if another client holds it.
const clients: Readonly<Record<string, () => Promise<Release | undefined>>> = {
  "this package": async () => {
    const everlock = new Everlock({ endpoint: endpointOf(cluster) });
    const response = await everlock.acquire({ key: NAME, retryAttempts: 0, softFail: true });
    return response.acquired ? () => everlock.release(response.config) : undefined;
  },
  HTTP: async () => {
    const post = (operation: string): Promise<Response> => {
      const body = JSON.stringify({ key: NAME, uuid: "plain", retryAttempts: 0 });
      const headers = { "content-type": "application/json" };
      return fetch(`${cluster.url}/lock/${operation}`, { method: "POST", headers, body });
    };
    const { status } = await post("acquire");
    assert.ok(status === 200 || status === 409, `${status}`);
    return status === 200 ? () => post("release") : undefined;
  },
  shell: () => {
    const nodes = cluster.nodes.flatMap((url) => ["--node", url]);
    return program("everlock", "lock", NAME, ...nodes, "--if-held", "fail", "--", "sh", "-c", "echo held; cat");
  },
  Rust: () => program("examples/hold", NAME),
};

// These programs print `held`, and hold the lock until their standard input ends.
async function program(name: string, ...args: string[]): Promise<Release | undefined> {
  const env = { ...process.env, EVERLOCK_NODES: cluster.nodes.join() };
  const child = spawn(built(name), args, { env });
  const closed = once(child, "close");
  const errors = text(child.stderr);
  const output = await Promise.race([once(child.stdout, "data"), closed]);
  if (String(output[0]) === "held\n") {
    return () => {
      child.stdin.end();
      return closed;
    };
  }
  const [status] = await closed;
  assert.ok(status === 75 || String(output[0]) === "contended\n", `${name} ended with ${status}: ${await errors}`);
  return undefined;
}

for (const [first, acquire] of Object.entries(clients)) {
  test(`while ${first} holds a lock, no other client acquires it`, async () => {
    const release = await acquire();
    assert.ok(release, "the lock is free");
    const others = Object.entries(clients).filter(([name]) => name !== first);
    const releases = await Promise.all(others.map(([, acquire]) => acquire()));
    await Promise.all([release, ...releases].map((release) => release?.()));
    assert.deepEqual(others.filter((_, index) => releases[index]).map(([name]) => name), []);
  });
}
