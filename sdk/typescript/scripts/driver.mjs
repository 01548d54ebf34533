// The TypeScript client of testing/scenarios, whose README describes its lines.

import { createInterface } from "node:readline";

const [build, , ...urls] = process.argv.slice(2);
const { ContendedError, Everlock, LockLostError, UnavailableError } = await import(build);
const everlock = new Everlock({ endpoint: urls.join() });
const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const kinds = { fifo: { fifo: true }, read: { shared: true }, permit: { permits: 2 } };
const words = Object.entries({ busy: ContendedError, unavailable: UnavailableError, lost: LockLostError, error: Error });

async function serve(greeting) {
  console.log(greeting);
  const { value = "release" } = await lines.next();
  if (value !== "release") {
    const [key, kind, ...times] = value.split(" ");
    const [wait, lease, minHold] = times.map(Number);
    const options = { key, ...kinds[kind], wait: wait < 0 ? 86_400_000 : wait, lease: lease || undefined, minHold };
    await serve(await everlock.withLock(options, () => serve("held")).then(() => "done", describe));
  }
}

function describe(error) {
  return `${words.find(([, kind]) => error instanceof kind)[0]} ${error.message}`;
}

await serve("ready");
