// Many clients use one lock. Only one holds it at a time, and the tokens rise.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock, anyServer, endpointOf, isHttp } from "./client.js";
import { type Server, clusterProxy, isFree } from "./servers.js";

const CLIENTS = 200;

let dev: Server;
let cluster: Server;
before(async () => {
  dev = await anyServer();
  cluster = await clusterProxy();
});
after(async () => {
  await dev.stop();
  await cluster.stop();
});

// A storage that accepts only rising tokens, and only one client at a time.
class Storage {
  inside = 0;
  highest = 0;
  writes = 0;

  async write(token: number): Promise<void> {
    this.inside += 1;
    assert.equal(this.inside, 1, "two holders at once");
    assert.ok(token > this.highest, `${token} after ${this.highest}`);
    this.highest = token;
    await sleep(1);
    this.writes += 1;
    this.inside -= 1;
  }
}

async function crowd(server: Server, fifo: boolean): Promise<void> {
  const everlock = new Everlock({ endpoint: endpointOf(server) });
  const storage = new Storage();
  const key = `crowd-${fifo}`;
  const wait = { retryAttempts: 500, retryDelay: 100, retryJitter: 100, lease: 20_000, fifo };
  const client = (): Promise<void> => everlock.withLock({ key, ...wait }, (lock) => storage.write(lock.fencingToken));
  await Promise.all(Array.from({ length: CLIENTS }, client));
  assert.equal(storage.writes, CLIENTS);
  assert.ok(await isFree(server.url, key));
}

test(`200 sections never overlap, ${isHttp ? "in development mode" : "over three nodes"}`, () => crowd(dev, false));
test("200 sections never overlap, over five nodes", () => crowd(cluster, false));
test("200 sections never overlap, with fifo over five nodes", () => crowd(cluster, true));
