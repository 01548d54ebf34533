// The end of a process or a worker thread, and what it does to locks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { LONG, Program, client, inWorker, isFree, source } from "./programs.mjs";
import { SOON, eventually, nodes, redis } from "./servers.mjs";

const urls = (await nodes(3)).map(({ url }) => url);
const rival = client(urls);

/** How each script ends: its last statement, the code of the main thread if it is a worker, and the status of the process. */
const ENDINGS = {
  "its last statement": [""],
  "process.exit": ["process.exit(3)", undefined, 3],
  "an uncaught error": ["throw new Error('the end')", undefined, 1],
  "the last statement of a worker": ["", ""],
  "process.exit in a worker": ["process.exit()", ""],
  "worker.terminate": ["parentPort.postMessage(0); for (;;) block(50)", "await once(worker, 'message'); await worker.terminate(); process.exit()"],
  "process.exit beside a worker": ["parentPort.postMessage(0); for (;;) block(50)", "await once(worker, 'message'); process.exit()"],
};

/** Nothing turns the event loop between this code and the last statement. */
function script(ending, servers, code, options) {
  const [last, main] = ENDINGS[ending];
  const file = source(servers, `${code};\n${last}`, options);
  return new Program(main === undefined ? file : inWorker(file, main));
}

async function heldOf(prefix, keys) {
  const areFree = await Promise.all(keys.map((key) => isFree(rival, `${prefix}:${key}`)));
  return keys.filter((_, index) => !areFree[index]);
}

/** The URL of a relay that passes everything to this server after this time. */
async function distant(t, server, delay) {
  const relay = createServer({ noDelay: true }, (socket) => {
    const upstream = connect({ port: server.port, host: server.host, noDelay: true }).on("error", () => {});
    upstream.on("data", (data) => socket.write(data));
    socket.on("error", () => {}).on("data", (data) => setTimeout(() => upstream.write(data), delay)).on("close", () => setTimeout(() => upstream.end(), 2 * delay));
  });
  t.after(() => relay.close());
  await once(relay.listen(0, "127.0.0.1"), "listening");
  return `redis://127.0.0.1:${relay.address().port}`;
}

describe("a script that ends by", { concurrency: 3 }, () => {
  for (const [ending, [last, , status]] of Object.entries(ENDINGS)) {
    test(`${ending} frees what it has released or aborted, and nothing else`, async () => {
      // A thread that is stopped from outside runs no listeners.
      const inListeners = last.includes("postMessage") ? [] : ["early listener", "late listener", "late step"];
      const [granted, queued] = [["granted", "granted minimum", "granted step"], ["queued", "queued writer"]];
      const blockers = await Promise.all(queued.map((key) => rival.lock({ key: `${ending}:${key}`, lease: LONG, shared: true })));
      const program = script(ending, urls, `
        process.on("exit", () => early.release());
        const everlock = client(), waits = new AbortController(), { signal } = waits, minHold = 3_600_000;
        const lock = (key, options) => everlock.lock({ key, lease, wait: Infinity, ...options });
        const [early, late, awaited, unawaited, disposed] =
          await Promise.all(["early listener", "late listener", "awaited", "unawaited", "disposed", "held"].map((key) => lock(key)));
        const [step, lateStep] = await Promise.all(["step", "late step", "held step"].map((key) => everlock.acquire({ key, lease })));
        const finished = await lock("minimum", { minHold });
        process.on("exit", () => { late.release(); everlock.release(lateStep.config); });
        await awaited.release();
        const abortable = (call) => call.then(() => process.abort(), (error) => assert.equal(error, signal.reason));
        [
          lock("granted", { signal }),
          lock("granted minimum", { signal, minHold }),
          everlock.acquire({ key: "granted step", lease, minHold, signal }),
          lock("queued", { signal, fifo: true }),
          lock("queued writer", { signal }),
        ].forEach(abortable);
        blockUntilTold();
        // The servers have not answered these yet.
        [lock("sent", { signal }), lock("sent minimum", { signal, minHold })].forEach(abortable);
        block(1);
        waits.abort();
        unawaited.release();
        finished.release();
        disposed[Symbol.asyncDispose]();
        everlock.release(step.config)
      `, { prefix: ending });
      const statusOf = (key) => rival.status({ key: `${ending}:${key}` });
      await Promise.all([
        ...granted.map((key) => eventually(`${key} is held`, async () => (await statusOf(key)).locked)),
        ...queued.map((key) => eventually(`${key} has a waiter`, async () => (await statusOf(key)).writersWaiting > 0)),
      ]).finally(() => program.tell());
      await program.ends(status);

      assert.equal((await statusOf("queued")).queueLength, 0);
      await Promise.all(blockers.map((lock) => lock.release()));
      const free = ["awaited", "unawaited", "disposed", "step", "sent", "sent minimum", ...inListeners, ...granted, ...queued];
      const held = ["held", "held step", "minimum"];
      assert.deepEqual(await heldOf(ending, [...free, ...held]), held);
    });
  }

  test("process.exit frees a grant that it has never seen", async () => {
    const program = script("process.exit", urls, 'client().lock({ key: "unseen", lease, minHold: 3_600_000 }); blockUntilTold()');
    await eventually("the lock is granted", async () => (await rival.status({ key: "unseen" })).locked);
    program.tell();
    await program.ends(3);
    assert.ok(await isFree(rival, "unseen"));
  });
});

describe("the life of a process", { concurrency: true }, () => {
  test("lasts while a call is pending", async () => {
    const blocker = await rival.lock({ key: "pending", lease: LONG });
    const program = new Program(source(urls, 'client().withLock({ key: "pending", wait: Infinity, fifo: true }, () => say("held"))'));
    await eventually("the script waits", async () => (await rival.status({ key: "pending" })).queueLength > 0);
    await sleep(500);
    await blocker.release();
    await program.says("held");
    await program.ends();
  });

  test("does not last for a client that has made no call, or whose call was refused at once", async () => {
    await new Program(source(urls, "client()")).ends();
    await new Program(source(urls, 'await assert.rejects(client().lock({ key: "refused", permits: -1 }))')).ends();
  });

  test("ends with the workers of cluster, which exclude each other", async () => {
    const program = new Program(source(urls, `
      const { default: cluster } = await import("node:cluster");
      const everlock = client();
      if (cluster.isPrimary) {
        await everlock.status({ key: "cluster" });
        const workers = [cluster.fork(), cluster.fork()];
        assert.deepEqual(await Promise.all(workers.map((worker) => once(worker, "exit"))), [[0, null], [0, null]]);
      } else {
        const lock = await everlock.lock({ key: "cluster", lease, wait: Infinity });
        say("begins");
        await sleep(300);
        say("ends");
        lock.release();
        cluster.worker.disconnect();
      }
    `));
    assert.deepEqual(await Promise.all([1, 2, 3, 4].map(() => program.line())), ["begins", "ends", "begins", "ends"]);
    await program.ends();
    assert.ok(await isFree(rival, "cluster"));
  });

  for (const [ending, code] of Object.entries({ "has ended": "", "was terminated": "setInterval(() => {}, 1_000)" })) {
    test(`does not renew the lock of a worker that ${ending}`, async () => {
      const holder = source(urls, `await client().lock({ key: "${ending}", lease: 2_000, wait: Infinity }); parentPort.postMessage(0); ${code}`);
      const program = new Program(inWorker(holder, `
        worker.on("message", () => { writeSync(1, "held\\n"); ${code === "" ? "" : "worker.terminate()"} });
        await once(worker, "exit");
        writeSync(1, "ended\\n");
        readSync(0, Buffer.alloc(1));
      `));
      await program.says("held");
      await program.says("ended");
      assert.ok(await isFree(rival, ending, SOON).finally(() => program.tell()));
      await program.ends();
    });
  }

  test("outlasts many workers that are the only users of the addon", async () => {
    const worker = source(urls, `
      const everlock = client();
      await everlock.withLock({ key: "turns", lease, wait: Infinity }, () => {});
      // Events for this thread go on arriving while it ends.
      await everlock.lock({ key: "turn " + workerData, timeLimit: 20 }).catch(() => {});
      if (workerData % 2) {
        parentPort.postMessage(0);
        await Promise.all([1, 2, 3].map(async () => { for (;;) await everlock.status({ key: "turns" }); }));
      }
    `);
    await new Program(inWorker(worker, `
      await once(worker, "exit");
      for (let turn = 0; turn < 12; turn += 1) {
        const next = new Worker(file, { workerData: turn });
        // A worker that is terminated has the status 1.
        assert.deepEqual(await once(next.on("message", () => next.terminate()), "exit"), [turn % 2]);
      }
      await new Promise((resolve) => setTimeout(resolve, 300));
    `)).ends();
  });

  test("ends in time after thousands of releases in a listener of exit, with a distant server", async (t) => {
    const server = await redis();
    const program = script("process.exit", `${await distant(t, server, 10)}?init=test`, `
      const everlock = client(), locks = [];
      while (locks.length < 3_000) {
        locks.push(...await Promise.all(Array.from({ length: 250 }, (_, key) => everlock.lock({ key: "many " + (locks.length + key), lease, wait: Infinity }))));
      }
      process.on("exit", () => {
        const began = performance.now();
        locks.forEach((lock) => lock.release());
        say(performance.now() - began);
      })
    `);
    const took = Number(await program.line());
    await program.ends(3);
    // A busy machine adds to the six seconds. With 5 ms for each later release, it would take 18 s.
    assert.ok(took < 12_000, `the releases took ${took} ms`);
    const left = async () => (await server.command("KEYS", "Evermind:anonymous:many *")).split("\n").filter((key) => key !== "").length;
    t.diagnostic(`the releases took ${Math.round(took)} ms, and have left ${await left()} locks`);
    // How many more get through depends on the machine.
    await eventually("the first locks are free", async () => (await left()) < 2_900);
  });

  test("sends the releases of a prepended listener of exit together", async (t) => {
    const server = await redis();
    // One after another, only a fifth of them would be answered in time.
    const program = script("process.exit", `${await distant(t, server, 100)}?init=test`, `
      const everlock = client();
      const locks = await Promise.all(Array.from({ length: 300 }, (_, key) => everlock.lock({ key: "many " + key, lease, wait: Infinity })));
      process.prependListener("exit", () => {
        const began = performance.now();
        locks.forEach((lock) => lock.release());
        say(performance.now() - began);
      })
    `);
    assert.ok(Number(await program.line()) < 3_000);
    await program.ends(3);
    await eventually("the locks are free", async () => (await server.command("KEYS", "Evermind:anonymous:many *")) === "");
  });

  // Without a limit for the whole exit, the releases would take several node timeouts.
  for (const fault of ["kill", "freeze"]) {
    test(`ends soon after a ${fault} of its server, however many locks it releases`, async () => {
      const server = await redis();
      const program = script("process.exit", `${server.url}?init=test`, `
        const everlock = client();
        const [first, ...others] = await Promise.all(Array.from({ length: 100 }, (_, key) => everlock.lock({ key, lease, wait: Infinity })));
        process.on("exit", () => others.forEach((lock) => lock.release()));
        say("held");
        blockUntilTold();
        first.release();
        everlock.lock({ key: "waiting", wait: Infinity });
        client().status({ key: "connecting" })
      `, { nodeTimeoutMs: 30_000 });
      await program.says("held");
      await server[fault]();
      const began = performance.now();
      program.tell();
      await program.ends(3);
      assert.ok(performance.now() - began < SOON);
    });
  }
});
