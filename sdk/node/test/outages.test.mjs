// Waits and locks while servers fail. testing/scenarios has the situations that all clients share.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Program, client, isFree, source } from "./programs.mjs";
import { EVERLOCK, SOON, eventually, nodes, redis, run } from "./servers.mjs";

/** The URL of a server that is down, and has no pause when it returns. */
async function outage() {
  const server = await redis();
  await server.kill();
  return { server, url: `${server.url}?init=test` };
}

/** Asserts that a request gives up by itself, and returns its time. */
async function givesUp(everlock, options) {
  const began = performance.now();
  await assert.rejects(everlock.lock({ key: "job", signal: AbortSignal.timeout(SOON), ...options }), { name: "UnavailableError" });
  return performance.now() - began;
}

describe("in an outage", { concurrency: true }, () => {
  test("a wait lasts until the server is back, and through the pause", async () => {
    const { server } = await outage();
    const warnings = [];
    const everlock = client(`${server.url}?init=2s`, { onWarning: (text) => warnings.push(text) });
    const waiting = everlock.lock({ key: "job", lease: 2_000, wait: 2 * SOON });
    assert.equal(await Promise.race([waiting, sleep(2_000, "waits")]), "waits");
    await server.start();
    await waiting;
    const pauses = warnings.filter((warning) => warning.startsWith("new locks are paused"));
    assert.match(pauses.join(), /^new locks are paused for \d+ s, because Redis at [\d.:]+ is new or may have lost data$/);
  });

  test("a wait ends when the server is back, and allows only a shorter lease", async () => {
    const { server } = await outage();
    const waiting = client(`${server.url}?init=2s`, { onWarning() {} }).lock({ key: "job", lease: 60_000, wait: Infinity, signal: AbortSignal.timeout(SOON) });
    assert.equal(await Promise.race([waiting, sleep(2_000, "waits")]), "waits");
    await Promise.all([server.start(), assert.rejects(waiting, { name: "InvalidRequestError", message: /^lease is 60000 ms: it takes 10 to 2000 ms/ })]);
  });

  test("a request without a wait retries for a moment, as over HTTP", async () => {
    const { url } = await outage();
    const times = await Promise.all([{ wait: 0 }, { retryAttempts: 0 }].map((options) => givesUp(client(url), options)));
    assert.ok(Math.min(...times) >= 1_400, `it gave up after ${times} ms`);
  });

  test("a wait lasts until a quorum is back", async () => {
    const servers = await nodes(3);
    const everlock = client(servers.map(({ url }) => url), { nodeTimeoutMs: 500 });
    assert.ok(await isFree(everlock, "job", SOON));
    servers.slice(1).forEach((server) => server.freeze());
    const waiting = everlock.lock({ key: "job", wait: Infinity });
    assert.equal(await Promise.race([waiting, sleep(4_000, "waits")]), "waits");
    servers.forEach((server) => server.thaw());
    await (await waiting).release();
  });

  test("an onWarning that throws does not end the process", async () => {
    const servers = await nodes(3);
    const program = new Program(source(servers.map(({ url }) => url), `
      let hasWarned = false;
      const everlock = new Everlock(urls, { nodeTimeoutMs: 10_000, onWarning(text) { hasWarned ||= text.includes("is down"); throw new Error("on purpose"); } });
      await everlock.withLock({ key: "job", lease, wait: Infinity }, async (lock) => {
        say("held");
        while (!hasWarned) await sleep(50).then(() => lock.extend(lease));
      });
    `));
    await program.says("held");
    await servers[0].kill();
    await program.ends();
    assert.match(program.errors, /onWarning has failed with Error: on purpose, for this warning: .*Redis at .* is down/);
  });

  test("the warning of an idle client comes at its next call, with its age", async () => {
    const server = await redis();
    const program = new Program(source(`${server.url}?init=test`, `
      const everlock = new Everlock(urls, { nodeTimeoutMs: 10_000, onWarning: (text) => text.includes("is down") && say(text) });
      await everlock.withLock({ key: "job", wait: Infinity }, () => {});
      await sleep(100);
      say("idle");
      blockUntilTold();
      await sleep(12_000);
      say("calls");
      await everlock.status({ key: "job" }).catch(() => {});
    `));
    await program.says("idle");
    await server.kill();
    program.tell();
    await program.says("calls");
    assert.match(await program.line(), /^\d+ s ago: Redis at .* is down/);
    await program.ends();
  });

  test("a request reports the outage at the end of its wait", async () => {
    const { url } = await outage();
    const [, waited] = await Promise.all([givesUp(client(url), { wait: 0 }), givesUp(client(url), { wait: 3_000 })]);
    assert.ok(waited > 2_900, `it has given up after ${waited} ms`);
  });

  test("retry: false ends a wait without a limit", async () => {
    await givesUp(client((await outage()).url, { retry: false }), { wait: Infinity });
  });

  test("patienceMs decides how long a request tries, also one that does not wait", async () => {
    const { server, url } = await outage();
    const patient = client(url, { patienceMs: 2 * SOON }).lock({ key: "job", wait: 0 });
    const times = await Promise.all([0, Infinity].map((wait) => givesUp(client(url, { patienceMs: 3_000 }), { wait })));
    assert.ok(Math.min(...times) > 2_900, `they have given up after ${times} ms`);
    await server.start();
    await (await patient).release();
  });

  test("a holder keeps its lock through a restart of its only server", async () => {
    const server = await redis();
    const url = `${server.url}?init=8s`;
    await run(EVERLOCK, "cluster", "init", "--new", "--wait=1m", `--node=${url}`);
    const rival = client(url);
    const lock = await client(url).lock({ key: "job", lease: 8_000, wait: SOON });
    assert.equal(await isFree(rival, "job"), false);
    await server.restart();
    const next = rival.lock({ key: "job", wait: Infinity });
    await eventually("the pause ends", () => isFree(rival, "other").catch(() => false));
    const outcome = await Promise.race([next, sleep(500, "waits")]);
    lock.throwIfLost();
    assert.equal(outcome, "waits");
    await lock.release();
    assert.ok((await next).fencingToken > lock.fencingToken);
    await (await next).release();
  });
});
