// Tries the installed package @everlock/node.
//
//   node probe.mjs URL

import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import { Worker, isMainThread, workerData } from "node:worker_threads";
import { ContendedError, Everlock } from "@everlock/node";

const LEASE = 3_000;
const WAIT = 120_000;
const url = isMainThread ? process.argv[2] : workerData;

// The worker is the first to load the addon, and the library's thread outlives it.
async function checkWorker() {
  const [code] = await once(new Worker(new URL(import.meta.url), { workerData: url }), "exit");
  assert.equal(code, 0);
}

async function checkBlockedLoop(locks, rivals) {
  await locks.withLock({ key: "blocked", lease: LEASE, wait: WAIT }, async (lock) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3 * LEASE);
    lock.throwIfLost();
    await assert.rejects(rivals.lock({ key: "blocked", wait: 0 }), ContendedError);
    const signal = AbortSignal.timeout(200);
    await assert.rejects(rivals.lock({ key: "blocked", wait: WAIT, signal }), { name: "TimeoutError" });
  });
  console.log("import: a lock, its renewals while the event loop is blocked, and an aborted wait");
}

async function checkFiftyTasks(...clients) {
  let count = 0;
  const add = async () => {
    const before = count;
    await new Promise((resolve) => setTimeout(resolve, 1));
    count = before + 1;
  };
  await Promise.all(Array.from({ length: 50 }, (_, task) => clients[task % 2].withLock({ key: "count", wait: WAIT }, add)));
  assert.equal(count, 50, "updates are lost");
  console.log("import and require: 50 tasks, one at a time");
}

if (isMainThread) {
  await checkWorker();
  const required = createRequire(import.meta.url)("@everlock/node");
  const clients = [new Everlock(url), new required.Everlock(url)];
  await checkBlockedLoop(...clients);
  await checkFiftyTasks(...clients);
} else {
  const token = await new Everlock(url).withLock({ key: "worker", wait: WAIT }, (lock) => lock.fencingToken);
  console.log(`a worker thread of Node.js ${process.version} on ${process.platform}-${process.arch}: token ${token}`);
}
