// Many clients. They keep the library's thread busy, so no other test shares their process.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { LONG, client, isFree } from "./programs.mjs";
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

test("a busy lock is passed on, but never with a uuid that the program has seen", async () => {
  const urls = (await nodes(1)).map(({ url }) => url);
  const [everlock, rival] = [client(urls), client(urls)];
  const [ended, uuids] = [[], new Set()];
  let [token, passed] = [0, 0];
  await Promise.all(Array.from({ length: 16 }, async (_, task) => {
    /* oxlint-disable no-await-in-loop -- A task takes the lock again after its release. */
    for (let turn = 0; turn < 20; turn += 1) {
      const lock = await everlock.lock({ key: "job", lease: LONG, wait: SOON });
      assert.ok(lock.fencingToken > token);
      token = lock.fencingToken;
      // The tokens of the servers are multiples of 64.
      passed += Number(token % 64 !== 0);
      if (task === 0) {
        uuids.add({ ...lock }.uuid);
        await everlock.extend({ key: "job", uuid: lock.uuid, lease: LONG });
      } else if (task === 1 && ended.length > 0) {
        await assert.rejects(rival.release({ key: "job", uuid: ended.at(-1).uuid }));
      }
      ended.push(lock);
      await lock.release();
    }
  }));
  ended.forEach(({ uuid }) => uuids.add(uuid));
  assert.equal(uuids.size, 320);
  assert.ok(passed > 32, `${passed} locks were passed on`);
  assert.ok(await isFree(rival, "job"));
});

test("each way to read the uuid of a lock that may be passed on gives that of its owner", async () => {
  const ways = [(lock) => lock.uuid, (lock) => new Proxy(lock, {}).uuid, (lock) => /uuid: '([^']+)'/u.exec(inspect(lock))[1]];
  const clients = [client("memory://"), client("memory://", { onEvent() {} })];
  await Promise.all(clients.flatMap((everlock, number) => ways.map(async (read, way) => {
    await using lock = await everlock.lock({ key: `job ${number} ${way}`, lease: LONG });
    await everlock.extend({ key: lock.key, uuid: read(lock), lease: LONG });
    assert.equal(read(lock), lock.uuid);
  })));
});
