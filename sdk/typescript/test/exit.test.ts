// A call to a frozen proxy fails. Its releases must not keep the program alive for longer than two request timeouts.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock, type Fetch, TimeoutError } from "@everlock/client";
import { type Freezable, eventually, isFree, singleProxy } from "./servers.js";

const TIMEOUT = 2_500;
// The program's timers are late on a busy machine. One further request would take longer.
const MARGIN = 2_000;

const FAILURES: Readonly<Record<string, string>> = {
  "a lock that times out": `await everlock.lock({ key, wait: 0 }).catch(() => {})`,
  "an aborted wait": `await everlock.lock({ key, wait: 3_000, signal: AbortSignal.timeout(100) }).catch(() => {})`,
  "an aborted release": `await everlock.release({ key, uuid: "mine", signal: AbortSignal.timeout(100) }).catch(() => {})`,
  "ten calls, one after the other": `
    for (let call = 0; call < 10; call++) await everlock.acquire({ key, signal: AbortSignal.timeout(300) }).catch(() => {})`,
};

// Runs a program with the client `everlock`. Returns its output, and the time from the end of this code to its exit.
async function run(endpoint: string, code: string, options: object = {}, end: string = ""): Promise<[string, number]> {
  const program = `
    import { Everlock } from "@everlock/client";
    const everlock = new Everlock({ ...${JSON.stringify({ endpoint, timeoutMs: TIMEOUT, ...options })}, onWarning: console.log });
    const key = "k";
    ${code};
    const failedAt = performance.now();
    process.on("exit", () => console.log(performance.now() - failedAt));
    ${end};`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", program], { stdio: ["ignore", "pipe", "inherit"], timeout: 60_000 });
  const [output, [status]] = await Promise.all([text(child.stdout), once(child, "close")]);
  assert.equal(status, 0);
  return [output, Number(output.trim().split("\n").at(-1))];
}

function assertShort(tookMs: number): void {
  assert.ok(tookMs < 2 * TIMEOUT + MARGIN, `the program ended after ${Math.round(tookMs)} ms`);
}

describe("a frozen proxy", { concurrency: true }, () => {
  let server: Freezable;
  before(async () => {
    server = await singleProxy("5m");
    server.freeze(true);
  });
  after(() => {
    server.freeze(false);
    return server.stop();
  });

  for (const [name, code] of Object.entries(FAILURES)) {
    test(`a program ends soon after ${name}`, async () => assertShort((await run(server.url, code))[1]));
  }

  const [failure = ""] = Object.values(FAILURES);
  test("so does one with nodeHttp", async () => assertShort((await run(server.url, failure, { nodeHttp: true }))[1]));

  test("so does one that awaits settled", async () => assertShort((await run(server.url, failure, {}, "await everlock.settled()"))[1]));

  test("so does one whose own work outlasts the first releases", async () => {
    const work = `${failure}; await new Promise((resolve) => setTimeout(resolve, ${3 * TIMEOUT}))`;
    assertShort((await run(server.url, work))[1]);
  });

  test("a program warns of a minimum hold before it ends", async () => {
    const [output, tookMs] = await run(server.url, `await everlock.lock({ key, wait: 0, minHold: 60_000 }).catch(() => {})`);
    assert.match(output, /a failed request may have taken the lock, which ends within 60 s: .*"k"/);
    assertShort(tookMs);
  });

  test("a program that goes on releases the lock after settled has returned", async (context) => {
    const other = await singleProxy("5m", "--node-timeout=10s");
    context.after(() => other.stop());
    // The proxy grants the lock, and then seems frozen. A real one would execute the first releases when it goes on.
    let isFrozen = true;
    let granted: Promise<Response> | undefined;
    const freezing: Fetch = (url, init) => {
      granted ??= fetch(url, { ...init, signal: null });
      return isFrozen ? new Promise(() => {}) : fetch(url, init);
    };
    const everlock = new Everlock({ endpoint: other.url, timeoutMs: 1_500, fetch: freezing });
    await assert.rejects(everlock.acquire({ key: "k", wait: 0, lease: 120_000 }), TimeoutError);
    assert.equal(await Promise.race([everlock.settled(), sleep(10_000, "still waiting", { ref: false })]), undefined);
    assert.equal((await granted)?.status, 200);
    assert.equal(await isFree(other.url, "k"), false);
    isFrozen = false;
    await eventually("the lock is free", () => isFree(other.url, "k"));
  });
});
