// Scheduled jobs, on real servers and on the test double.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ContendedError, FakeEverlock, InvalidRequestError, type JobLock, type JobOptions, LockLostError, UnavailableError } from "@everlock/client";
import { Everlock, endpointOf, httpTest, linkTo } from "./client.js";
import { built, eventually, proxyOver } from "./servers.js";

// With this period, a machine that stands by asks again after about two seconds.
const period = 100_000;
const server = await proxyOver(3, built("everlock"), ["--node-timeout=10s"]);
after(() => server.stop());
const real = new Everlock({ endpoint: endpointOf(server) });

const failure = new Error("the job has failed");
const fail = (): Promise<never> => Promise.reject(failure);
const untilLost = (lock: JobLock): Promise<unknown> => once(lock.signal, "abort");

async function runs(everlock: Everlock, options: JobOptions): Promise<boolean> {
  return (await everlock.runJob(options, () => {})).ran;
}

async function endOf(everlock: Everlock, key: string): Promise<unknown[]> {
  const { lastRun } = await everlock.status({ key });
  return [lastRun?.outcome, lastRun?.reason ?? lastRun?.retry];
}

function onBoth(title: string, story: (everlock: Everlock, key: string) => Promise<void>): void {
  void test(title, () => story(real, title));
  void test(`${title}, on the test double`, () => story(new FakeEverlock(), title));
}

describe("a job", { concurrency: true }, () => {
  onBoth("runs once, and tells of its success", async (everlock, key) => {
    assert.equal((await everlock.status({ key })).lastRun, undefined);
    const result = await everlock.runJob({ key, period, note: "web-1" }, async () => [await endOf(everlock, key), await runs(everlock, { key, period })]);
    assert.deepEqual(result, { ran: true, value: [["running", 0], false] });
    assert.deepEqual(await everlock.runJob({ key, period }, fail), { ran: false });
    const { startedAt = 0, endedAt = 0, succeededAt, sinceSuccess = NaN, ...rest } = (await everlock.status({ key })).lastRun ?? {};
    assert.deepEqual(rest, { outcome: "succeeded", note: "web-1", period, retry: 0, overdue: false });
    assert.ok(Math.abs(Date.now() - startedAt) < period && startedAt <= endedAt && succeededAt === endedAt && sinceSuccess < period);
    assert.equal((await everlock.list({ prefix: key })).locks[0]?.lastRun?.outcome, "succeeded");
  });

  onBoth("that throws has failed, and blocks its period", async (everlock, key) => {
    // A busy lock inside the job is no skip.
    await assert.rejects(everlock.runJob({ key, period }, () => everlock.lock({ key, wait: 0 })), ContendedError);
    assert.deepEqual([await endOf(everlock, key), await runs(everlock, { key, period })], [["failed", 0], false]);
  });

  onBoth("runs again in its next period", async (everlock, key) => {
    assert.ok(await runs(everlock, { key, period: 1_000 }));
    const success = (await everlock.status({ key })).lastRun?.endedAt ?? NaN;
    await eventually("it is overdue", async () => (await everlock.status({ key })).lastRun?.overdue === true);
    await assert.rejects(everlock.runJob({ key, period: 1_000 }, fail), failure);
    const { lastRun } = await everlock.status({ key });
    assert.deepEqual([lastRun?.outcome, lastRun?.succeededAt], ["failed", success]);
  });

  onBoth("is stopped after maxHold", async (everlock, key) => {
    await assert.rejects(everlock.runJob({ key, period, lease: 2_000, maxHold: 1 }, untilLost), LockLostError);
    // The addon records a loss in the background.
    await eventually("the run has ended", async () => (await everlock.status({ key })).lastRun?.endedAt !== undefined);
    assert.deepEqual([await endOf(everlock, key), await runs(everlock, { key, period })], [["stopped", "held_too_long"], false]);
  });

  onBoth("is stopped by a revocation, which frees its period", async (everlock, key) => {
    const revoked = everlock.runJob({ key, period, lease: 6_000 }, (lock) => Promise.all([untilLost(lock), everlock.revoke({ key })]));
    await assert.rejects(revoked, LockLostError);
    assert.deepEqual([await endOf(everlock, key), await runs(everlock, { key, period })], [["stopped", "revoked"], true]);
  });

  for (const [title, failures, expected] of [["until a run succeeds", 1, [2, "succeeded", 1]], ["as often as allowed", 9, [3, "failed", 2]]] as const) {
    onBoth(`is repeated by other machines ${title}`, async (everlock, key) => {
      let [begun, going, most] = [0, 0, 0];
      const job = async (): Promise<void> => {
        most = Math.max(most, (going += 1));
        await sleep(500);
        [begun, going] = [begun + 1, going - 1];
        return begun <= failures ? fail() : undefined;
      };
      const options = { key, period, retries: 2 };
      await Promise.all([1, 2, 3, 4].map(() => everlock.runJob(options, job).catch((error: unknown) => assert.equal(error, failure))));
      assert.deepEqual([begun, ...(await endOf(everlock, key))], expected);
      assert.deepEqual([most, await runs(everlock, options)], [1, false]);
    });
  }

  onBoth("stands by until its signal is aborted", async (everlock, key) => {
    const options = { key, period, retries: 1 };
    const standby = (): Promise<unknown> => everlock.runJob({ ...options, signal: AbortSignal.timeout(1_000) }, fail);
    await assert.rejects(everlock.runJob(options, standby), { name: "TimeoutError" });
  });

  onBoth("can be run in single steps", async (everlock, key) => {
    const { config } = await everlock.acquire({ key, period });
    assert.deepEqual([config.period, config.minHold], [period, period / 2]);
    await everlock.release({ ...config, outcome: "failed", exitCode: 3 });
    const { lastRun, finished } = await everlock.status({ key });
    assert.deepEqual([lastRun?.outcome, lastRun?.exitCode, finished], ["failed", 3, true]);
  });

  onBoth("refuses wrong settings", async (everlock, key) => {
    const wrong = [{}, { period: 0 }, { period: 999 }, { period: "1d" }, { period: 63 * 86_400_000 }, { period, retries: 11 }, { period, maxHold: 0 }];
    await Promise.all(wrong.map((options) => assert.rejects(everlock.runJob({ key, ...options } as JobOptions, fail), InvalidRequestError)));
    await assert.rejects(everlock.runJob({ key, period }, undefined as never), /argument of runJob/);
    assert.ok(await runs(everlock, { key, period: 62 * 86_400_000, retries: 10 }));
  });

  test("of a machine that is cut off is abandoned, and repeated", async (context) => {
    const [link, key] = [await linkTo(server), "cut off"];
    context.after(() => link.stop());
    const doomed = new Everlock({ endpoint: link.url }).runJob({ key, period, retries: 1, lease: 3_000 }, async () => {
      link.cut("extend");
      await eventually("it is abandoned", async () => (await endOf(real, key))[0] === "abandoned");
      assert.ok(await runs(real, { key, period, retries: 1 }));
      link.mend();
    });
    await assert.rejects(doomed, LockLostError);
    assert.deepEqual(await endOf(real, key), ["succeeded", 1]);
  });

  test("outlasts an outage for an eighth of its period", async (context) => {
    const link = await linkTo(server);
    context.after(() => link.stop());
    const everlock = new Everlock({ endpoint: link.url });
    link.cut("acquire");
    const patient = runs(everlock, { key: "patient", period: 3_600_000 });
    const began = performance.now();
    await assert.rejects(runs(everlock, { key: "impatient", period: 32_000 }), UnavailableError);
    assert.ok(performance.now() - began > 3_500);
    link.mend();
    assert.ok(await patient);
  });

  httpTest("outlasts lost responses, and records its outcome after an outage", async (context) => {
    const [link, key] = [await linkTo(server), "lost responses"];
    context.after(() => link.stop());
    link.plan(...Array.from({ length: 5 }, () => ({ response: "reset" as const })));
    const failures: unknown[] = [];
    const everlock = new Everlock({ endpoint: link.url, onReleaseFailure: (error) => failures.push(error) });
    assert.ok((await everlock.runJob({ key, period: 3_600_000, retries: 1 }, () => link.cut("release"))).ran);
    link.mend();
    await eventually("the outcome arrives", async () => (await endOf(real, key))[0] === "succeeded");
    assert.deepEqual([await endOf(real, key), failures.length], [["succeeded", 0], 1]);
  });

  httpTest("does not run through a proxy that ignores its period", async () => {
    const key = "old proxy";
    const everlock = new Everlock({ endpoint: server.url, fetch: (url, init) => fetch(url, { ...init, body: String(init.body).replace("period", "unused") }) });
    await assert.rejects(everlock.runJob({ key, period, lease: 30_000 }, fail), { code: "unsupported", message: /Upgrade the proxy/ });
    await real.withLock({ key, wait: 15_000 }, () => {});
  });

  test("is what the warning of a lock with a period advises", async () => {
    const warnings: string[] = [];
    const everlock = new FakeEverlock({ onWarning: (warning) => warnings.push(warning) });
    await everlock.withLock({ key: "a", period } as JobOptions, () => {});
    await everlock.acquire({ key: "a", retries: 3 });
    assert.deepEqual(warnings.map((warning) => warning.split(": ")[1]), ["use runJob", "did you mean retryAttempts?"]);
  });
});
