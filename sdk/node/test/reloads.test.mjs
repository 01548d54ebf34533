// What a client and an evaluation of the package leave behind. recipes/jest.test.mjs and next-dev.mjs use the real tools.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { LONG, PACKAGE, Program, client, isFree, source } from "./programs.mjs";
import { SOON, eventually, nodes, redis } from "./servers.mjs";

/** Code with `reload`, which evaluates the package as a development server does, and `collectUntil`. */
const RELOAD = `
  const { createRequire } = await import("node:module");
  function reload() {
    const require = createRequire(import.meta.url);
    // Each evaluation gets its own addon, too.
    Object.keys(require.cache).forEach((file) => delete require.cache[file]);
    return new (require(${JSON.stringify(PACKAGE)}).Everlock)(urls, { nodeTimeoutMs: 10_000, onWarning() {} });
  }
  async function collectUntil(condition) {
    do {
      await sleep(20);
      gc();
    } while (!condition());
  }
`;

async function connectionsOf(server) {
  return (await server.command("CLIENT", "LIST")).split("\n").length - 1;
}

function use(everlock) {
  return everlock.status({ key: "job" });
}

function disconnected(server) {
  return eventually("the connections are closed", async () => (await connectionsOf(server)) === 0);
}

describe("a package that is evaluated again", { concurrency: true }, () => {
  test("leaves no listener, no connection and no module after a hundred times", async () => {
    const server = await redis();
    const program = new Program(source(`${server.url}?init=test`, `${RELOAD}
      const [listeners, classes] = [process.listenerCount("exit"), []];
      async function work() {
        const everlock = reload();
        classes.push(new WeakRef(everlock.constructor));
        await everlock.withLock({ key: "job", lease, wait: Infinity }, () => {});
      }
      for (let turn = 0; turn < 100; turn += 1) await work();
      assert.equal(process.listenerCount("exit"), listeners + 1);
      reload();
      Object.keys(createRequire(import.meta.url).cache).forEach((file) => delete createRequire(import.meta.url).cache[file]);
      await collectUntil(() => process.listenerCount("exit") === listeners);
      say(classes.filter((one) => one.deref()).length + " are left");
      blockUntilTold();
      (await reload().lock({ key: "last", lease, wait: Infinity })).release();
      process.exit();
    `), "--expose-gc");
    await program.says("0 are left");
    await disconnected(server).finally(() => program.tell());
    await program.ends();
    assert.ok(await isFree(client(`${server.url}?init=test`), "last"));
  });

  test("keeps the lock of an earlier evaluation, through collections and the exit", async () => {
    const url = `${(await redis()).url}?init=test`;
    await new Program(source(url, `${RELOAD}
      const signalOf = async (options) => (await reload().lock({ wait: Infinity, ...options })).signal;
      const signal = await signalOf({ key: "revoked", lease: 3_000 });
      await signalOf({ key: "held", lease });
      const idle = new WeakRef(reload().constructor), rival = reload();
      await collectUntil(() => idle.deref() === undefined);
      await rival.revoke({ key: "revoked" });
      await collectUntil(() => signal.aborted);
    `), "--expose-gc").ends();
    assert.equal(await isFree(client(url), "held"), false);
  });
});

test("a new client disconnects the idle ones with its options, and each of them only once", async () => {
  const server = await redis();
  const url = `${server.url}?init=test`;
  const connectionsAre = (count) => eventually(`there are ${count} connections`, async () => (await connectionsOf(server)) === count);
  const [holder, different, ...same] = [client(url), client(url, { identity: "other" }), ...Array.from({ length: 20 }, () => client(url))];
  const lock = await holder.lock({ key: "job", lease: LONG, wait: SOON });
  await [different, ...same].reduce((earlier, everlock) => earlier.then(() => use(everlock)), Promise.resolve());
  await connectionsAre(3);
  await use(same[0]);
  same.push(client(url));
  await use(same.at(-1));
  await connectionsAre(4);
  await lock.release();
  // The clients must not be collected before this.
  await Promise.all([holder, different, ...same].map((everlock) => everlock.close()));
});

test("a short-lived client leaves the first one connected, so that it notices a restart", async () => {
  const server = await redis();
  const [first, helper] = [1, 2].map(() => client(`${server.url}?init=test`));
  await use(first);
  await use(helper);
  await helper.close();
  await eventually("one connection is left", async () => (await connectionsOf(server)) === 1);
  await server.command("FLUSHALL");
  await eventually("the first client has noticed the loss", async () => (await server.command("EXISTS", "everlock~marker")) === "1");
  await first.close();
});

describe("close", { concurrency: true }, () => {
  test("disconnects, and does so again after a later call", async () => {
    const server = await redis();
    const everlock = client(`${server.url}?init=test`);
    const work = async () => {
      // A waiter also subscribes to releases.
      await Promise.all([1, 2].map(() => isFree(everlock, "job", SOON)));
      assert.ok((await connectionsOf(server)) > 0);
      await everlock.close();
      await disconnected(server);
    };
    await work();
    await work();
  });

  test("disconnects after the release of the last lock, also beside a dead server", async () => {
    const [dead, ...servers] = await nodes(3);
    const everlock = client([dead, ...servers].map(({ url }) => url));
    const lock = await everlock.lock({ key: "job", lease: LONG, wait: SOON });
    await dead.kill();
    await everlock.close();
    await lock.extend(LONG);
    await lock.release();
    await Promise.all(servers.map(disconnected));
    assert.ok(await isFree(everlock, "job", SOON));
  });

  test("keeps the locks in memory", async () => {
    const [everlock, rival] = [client("memory://"), client("memory://")];
    await everlock.acquire({ key: "job", lease: LONG });
    await everlock.close();
    assert.equal(await isFree(rival, "job"), false);
  });
});
