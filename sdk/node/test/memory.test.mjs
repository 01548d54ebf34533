// Garbage collection, memory and panics.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { PACKAGE, Program, client, isFree, source } from "./programs.mjs";
import { eventually, redis } from "./servers.mjs";

/** Code with the function `collect`, which returns when this `WeakRef` is empty, and finalizers have had their turn. */
const COLLECT = `
  async function collect(reference) {
    do {
      await sleep(10);
      gc();
      await sleep(10);
    } while (reference?.deref() !== undefined);
  }
`;

function collecting(url, code) {
  // Without optimised code and with a small young generation, the size of the process does not depend on timing.
  return new Program(source(url, COLLECT + code), "--expose-gc", "--no-opt", "--max-semi-space-size=1");
}

describe("the addon", { concurrency: true }, () => {
  test("renews a lock of which the program keeps only the signal, and reports its loss", async () => {
    const url = `${(await redis()).url}?init=test`;
    const program = collecting(url, `
      async function lead() {
        const lock = await client().lock({ key: "leader", lease: 3_000, wait: Infinity });
        await client().lock({ key: "forgotten", lease: 3_000, wait: Infinity });
        await client().acquire({ key: "step", lease });
        return [lock.signal, new WeakRef(lock)];
      }
      const [signal, lock] = await lead();
      await collect(lock);
      await collect();
      say("collected");
      const alive = setInterval(gc, 500);
      await once(signal, "abort");
      clearInterval(alive);
      say(signal.reason.cause.code);
    `);
    await program.says("collected");
    await sleep(4_000);
    const rival = client(url);
    assert.deepEqual(await Promise.all(["leader", "forgotten", "step"].map((key) => isFree(rival, key))), [false, false, false]);
    await rival.revoke({ key: "leader" });
    await program.says("revoked");
    await program.ends();
  });

  test("grants the lock to a waiter whose client is collected", async () => {
    const url = `${(await redis()).url}?init=test`;
    await collecting(url, `
      const first = await client().lock({ key: "job", lease, wait: Infinity });
      const second = client().lock({ key: "job", wait: Infinity });
      await collect();
      await first.release();
      await (await second).release();
    `).ends();
  });

  test("closes the connections of clients that are collected", async () => {
    const server = await redis();
    const others = async () => (await server.command("CLIENT", "LIST")).split("\n").length - 1;
    const program = collecting(`${server.url}?init=test`, `
      async function work(everlock) {
        // A waiter also subscribes to releases.
        await Promise.all([1, 2].map(() => everlock.withLock({ key: "job", wait: Infinity }, () => sleep(5))));
        return everlock;
      }
      const clients = await Promise.all(Array.from({ length: 10 }, () => work(client())));
      say("connected");
      blockUntilTold();
      await Promise.all(clients.splice(0).map((everlock) => new WeakRef(everlock)).map(collect));
      await collect();
      say("collected");
      blockUntilTold();
    `);
    await program.says("connected");
    assert.ok((await others()) >= 10);
    program.tell();
    await program.says("collected");
    await eventually("the connections are closed", async () => (await others()) === 0).finally(() => program.tell());
    await program.ends();
  });

  test("keeps nothing of calls that have ended", async () => {
    const program = collecting(`${(await redis()).url}?init=test`, `
      const everlock = client(), { signal } = new AbortController();
      // Whatever a call leaves behind has its key, and so is large.
      const padding = "k".repeat(240);
      let count = 0;
      async function round() {
        const key = padding + count++;
        await everlock.withLock({ key, lease, wait: Infinity, signal }, async (lock) => {
          lock.throwIfLost();
          await assert.rejects(everlock.lock({ key, wait: 0 }), { code: "contended" });
          const waits = new AbortController(), waiter = everlock.lock({ key, signal: waits.signal });
          waits.abort();
          await assert.rejects(waiter, { name: "AbortError" });
        });
      }
      async function after(rounds) {
        for (let done = 0; done < rounds; done += 20) await Promise.all(Array.from({ length: 20 }, round));
        await collect();
        // The second collection finishes the sweeping of the first.
        gc();
        gc();
        return process.memoryUsage();
      }
      say(JSON.stringify([await after(400), await after(1_000)]));
    `);
    const [before, after] = JSON.parse(await program.line());
    await program.ends();
    assert.ok(after.heapUsed - before.heapUsed < 300_000, `the heap has grown from ${before.heapUsed} to ${after.heapUsed}`);
    assert.ok(after.rss - before.rss < 8_000_000, `the process has grown from ${before.rss} to ${after.rss}`);
  });

  test("rejects a call that panics, and goes on with all others", async () => {
    const program = new Program(source(`${(await redis()).url}?init=test`, `
      const [{ port }, { bodyOf }] = await Promise.all(["port", "errors"].map((name) => import(${JSON.stringify(PACKAGE)}.replace(/index(?=.js$)/, name))));
      const everlock = client();
      await everlock.withLock({ key: "job", lease, wait: Infinity }, async (lock) => {
        const waiter = everlock.lock({ key: "job", wait: Infinity });
        // The first panics on the library's thread, and the second on that of the event loop.
        const outcome = await port().call(port().client({ urls: null }, {}), "unknown", {}).outcome;
        assert.throws(() => bodyOf(outcome), { name: "EverlockError", code: "panic" });
        assert.throws(() => port().change(0, "unknown"), /no operation of a lock/);
        await lock.extend(lease);
        waiter.then((next) => next.release()).then(() => say("passed on"));
      });
    `));
    await program.says("passed on");
    await program.ends();
    assert.match(program.errors, /panicked[^]*unknown is no operation of a client/);
  });
});
