// Many clients. They keep the library's thread busy, so no other test shares their process.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { LONG, client } from "./programs.mjs";
import { SOON, nodes } from "./servers.mjs";

test("50 unequal clients all succeed while one of three servers is dead", async () => {
  const servers = await nodes(3);
  await servers[0].kill();
  const urls = servers.map(({ url }) => url);
  let [inside, token] = [0, 0];
  const clients = Array.from({ length: 50 }, (_, number) => client([...urls.slice(number % 3), ...urls.slice(0, number % 3)]));
  await Promise.all(clients.map(async (everlock, number) => {
    const options = { key: "job", lease: LONG, wait: 5 * SOON, fifo: number % 5 === 0, retryDelay: [100, 500, 2_000][number % 3] };
    await sleep((number * 7) % 50);
    await everlock.withLock(options, async ({ fencingToken }) => {
      assert.equal((inside += 1), 1);
      assert.ok(fencingToken > token);
      token = fencingToken;
      await sleep((number % 4) * 5);
      inside -= 1;
    });
  }));
});
