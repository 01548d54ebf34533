// A read of `lock.signal` may abort it, so the signal can change between a check and the next statement.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { FakeEverlock } from "@everlock/client";

test("a listener runs once if the lock ends between the check of the signal and its addition", async () => {
  const lock = await new FakeEverlock().lock({ key: "key", lease: 200, renew: false });
  const calls: string[] = [];
  const removed = (): number => calls.push("removed");
  lock.signal.addEventListener("abort", () => calls.push("early"));

  assert.equal(lock.signal.aborted, false);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 220);
  lock.signal.addEventListener("abort", (event) => calls.push(event.target === lock.signal ? "late" : "other target"));
  lock.signal.addEventListener("abort", removed);
  lock.signal.removeEventListener("abort", removed);
  await setImmediate();
  lock.signal.addEventListener("abort", () => calls.push("much later"));
  await setImmediate();

  assert.deepEqual(calls, ["early", "late"]);
});
