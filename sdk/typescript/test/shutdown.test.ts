// A lock is lost while the program shuts down. The forms that the README advises must keep the error of the shutdown.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, readdirSync } from "node:fs";
import { after, test } from "node:test";
import { type Lock, LockLostError } from "@everlock/client";
import { Everlock, endpointOf } from "./client.js";
import { singleProxy } from "./servers.js";

type Work = (lock: Lock) => Promise<unknown>;

const server = await singleProxy("30s");
after(() => server.stop());
process.env["EVERLOCK_ENDPOINT"] = endpointOf(server);
const folder = new URL("./generated/", import.meta.url);
const examples = readdirSync(folder).filter((name) => /^example-current-.*\.js$/.test(name)).map((name) => new URL(name, folder));
const example = examples.find((file) => readFileSync(file, "utf8").includes("runWorker"));
const { runWorker }: { runWorker(everlock: Everlock, shutdown: AbortSignal, work: Work): Promise<never> } = await import(String(example));

const SHUTDOWN = new Error("shutdown");
const isShutdown = (error: unknown): boolean => error === SHUTDOWN;
const clientOf = (prefix: string): Everlock => new Everlock({ endpoint: endpointOf(server), prefix, onReleaseFailure: () => {} });

async function lose(everlock: Everlock, lock: Lock): Promise<void> {
  const lost = once(lock.signal, "abort");
  await everlock.revoke({ key: lock.key });
  await Promise.all([lost, assert.rejects(lock.extend(10_000))]);
}

for (const how of ["throws", "returns"]) {
  test(`the worker of the README goes on after a loss, and ends at a shutdown whose work ${how}`, async () => {
    const [everlock, shutdown] = [clientOf(how), new AbortController()];
    let turns = 0;
    const work: Work = async (lock) => {
      turns += 1;
      assert.ok(turns <= 2, "the loop goes on after the shutdown");
      await lose(everlock, lock);
      if (turns === 2) {
        shutdown.abort(SHUTDOWN);
      }
      if (how === "throws") {
        shutdown.signal.throwIfAborted();
      }
    };
    await assert.rejects(runWorker(everlock, shutdown.signal, work), isShutdown);
    assert.equal(turns, 2);
  });
}

test("only a bare release in a finally block replaces the error", async () => {
  const everlock = clientOf("blocks");
  const work: Work = (lock) => lose(everlock, lock).then(() => Promise.reject(SHUTDOWN));
  const withFinally = async (release: Work): Promise<void> => {
    const lock = await everlock.lock({ key: "k" });
    try {
      await work(lock);
    } finally {
      await release(lock);
    }
  };
  await assert.rejects(withFinally((lock) => lock.release()), LockLostError);
  await assert.rejects(withFinally((lock) => lock.release().catch(() => {})), isShutdown);
  await assert.rejects(async () => {
    await using lock = await everlock.lock({ key: "k" });
    await work(lock);
  }, isShutdown);
});
