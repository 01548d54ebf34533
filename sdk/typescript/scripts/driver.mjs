// The driver of @everlock/client and @everlock/node in testing/scenarios, whose README describes its lines.

import { once } from "node:events";
import { createInterface } from "node:readline";
import { setImmediate as nextTurn } from "node:timers/promises";

const [build, patience, ...urls] = process.argv.slice(2);
const { ContendedError, Everlock, LockLostError, UnavailableError } = await import(build);
const { API_KEY, IDENTITY, NAME_PREFIX, NODE_TIMEOUT = 1000 } = process.env;
const onNodes = { identity: IDENTITY, nodeTimeoutMs: Number(NODE_TIMEOUT), patienceMs: Number(patience) || undefined };
const everlock = new Everlock({ endpoint: urls.join(), prefix: NAME_PREFIX, ...(urls[0].startsWith("redis") ? onNodes : { apiKey: API_KEY }) });
const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const kinds = { fifo: { fifo: true }, read: { shared: true }, permit: { permits: 2 } };
const words = Object.entries({ busy: ContendedError, unavailable: UnavailableError, lost: LockLostError, error: Error });

async function serve(greeting, lock) {
  console.log(greeting);
  const { value = "release" } = await lines.next();
  if (value.startsWith("backlog ")) {
    const end = performance.now() + Number(value.split(" ")[1]);
    await serve(`turns ${Math.max(...await Promise.all(Array.from({ length: 12 }, () => turnsUntil(end))))}`, lock);
  } else if (value.startsWith("limit ")) {
    const moved = lock.setTimeLimit(Number(value.split(" ")[1]));
    await serve(await moved.then(() => `moved ${Math.floor(lock.remainingMs)}`, describe), lock);
  } else if (value === "hang") {
    await serve(await awaitLoss(lock), lock);
  } else if (value !== "release") {
    const [key, kind, ...times] = value.split(" ");
    const [wait, lease, minHold, timeLimit] = times.map(Number);
    const options = { key, ...kinds[kind], wait: wait < 0 ? Infinity : wait, lease: lease || undefined, minHold, timeLimit };
    await serve(await everlock.withLock(options, (held) => serve("held", held)).then(() => "done", describe), lock);
  }
}

async function awaitLoss(lock) {
  // Each read of `lock.signal` may abort it, and a listener that is added afterwards never runs.
  const { signal } = lock;
  try {
    // This ends before the situation gives up. The rest of the validity shows whether the lock or only its report is late.
    await (signal.aborted || once(signal, "abort", { signal: AbortSignal.timeout(80_000) }));
  } catch {
    return `untold with ${lock.remainingMs} ms of validity left`;
  }
  return `told ${signal.reason.reason ?? "other"}`;
}

async function turnsUntil(end) {
  await nextTurn();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
  return performance.now() < end ? 1 + await turnsUntil(end) : 1;
}

function describe(error) {
  return `${words.find(([, kind]) => error instanceof kind)[0]} ${error.message}`;
}

await serve("ready");
