// The TypeScript client of testing/scenarios, whose README describes its lines.

import { createInterface } from "node:readline";
import { setImmediate as nextTurn } from "node:timers/promises";

const [build, , ...urls] = process.argv.slice(2);
const { ContendedError, Everlock, LockLostError, UnavailableError } = await import(build);
const everlock = new Everlock({ endpoint: urls.join(), apiKey: process.env.API_KEY, prefix: process.env.NAME_PREFIX });
const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const kinds = { fifo: { fifo: true }, read: { shared: true }, permit: { permits: 2 } };
const words = Object.entries({ busy: ContendedError, unavailable: UnavailableError, lost: LockLostError, error: Error });

async function serve(greeting) {
  console.log(greeting);
  const { value = "release" } = await lines.next();
  if (value.startsWith("backlog ")) {
    const end = performance.now() + Number(value.split(" ")[1]);
    await serve(`turns ${Math.max(...await Promise.all(Array.from({ length: 12 }, () => turnsUntil(end))))}`);
  } else if (value !== "release") {
    const [key, kind, ...times] = value.split(" ");
    const [wait, lease, minHold] = times.map(Number);
    const options = { key, ...kinds[kind], wait: wait < 0 ? Infinity : wait, lease: lease || undefined, minHold };
    await serve(await everlock.withLock(options, () => serve("held")).then(() => "done", describe));
  }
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
