// The driver of testing/scenarios must not miss a loss, since the situation would then blame the client.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { SOON } from "./servers.js";

// After each read of `lock.signal`, this client stalls until the lock has ended.
const STALLING = `
  import { FakeEverlock, Lock } from "${import.meta.resolve("@everlock/client")}";
  export * from "${import.meta.resolve("@everlock/client")}";
  export { FakeEverlock as Everlock };
  const { get } = Object.getOwnPropertyDescriptor(Lock.prototype, "signal");
  Object.defineProperty(Lock.prototype, "signal", {
    get() {
      const signal = get.call(this);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, this.remainingMs + 10);
      return signal;
    },
  });
`;

test("the driver tells of a loss that comes just after its look at the signal", async (t) => {
  const client = `data:text/javascript,${encodeURIComponent(STALLING)}`;
  const driver = spawn(process.execPath, ["scripts/driver.mjs", client, "0", "http://unused"], {
    stdio: ["pipe", "pipe", "inherit"],
    timeout: SOON,
  });
  t.after(() => driver.kill());
  driver.stdin.write("key plain 0 30000 0 500\nhang\n");
  const answers: string[] = [];
  for await (const line of createInterface(driver.stdout)) {
    if (answers.push(line) === 3) {
      break;
    }
  }
  assert.deepEqual(answers, ["ready", "held", "told time_limit"]);
});
