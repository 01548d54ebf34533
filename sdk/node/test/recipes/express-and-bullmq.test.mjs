// Runs the code of docs/guides/recipes.md#express-and-bullmq. Each test has its own server, and its own copy of that code.
// The pauses have their real length, so scripts/check-recipes runs this file, and scripts/check does not.

import assert from "node:assert/strict";
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { EVERLOCK, SOON, eventually, folder, redis, run } from "../servers.mjs";
import { addon, compile, guide, load, sectionOf } from "./pages.mjs";

const { ContendedError, Everlock, LockLostError, UnavailableError } = addon;
const express = load("express");

/** A lower bound for the pause of `?init=30s`, from the restart on. */
const PAUSE = 30_000;

// The parts that the page leaves to the reader. Each test gives them their behaviour.
const copy = await compile(sectionOf(guide("recipes"), "Express and BullMQ"), {
  "db.ts": `
    interface Transaction { deposit(id: string, amount: number): Promise<number> }
    export const db = {} as { transaction<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> };`,
  "sync.ts": `
    export const hooks = {} as { sync(data: unknown, signal: AbortSignal): Promise<unknown> };
    export const syncAccount: typeof hooks.sync = (data, signal) => hooks.sync(data, signal);`,
});

/** A server as the page describes it, and the page's modules for it. `rival` is the client of another process. */
async function deploy(options = [], replacements = {}) {
  const server = await redis("--maxmemory-policy", "noeviction", ...options);
  const url = `${server.url}?init=30s`;
  await run(EVERLOCK, "cluster", "init", "--new", "--wait=1m", `--node=${url}`);
  // On a busy machine, a server may need longer than the default timeout.
  const patient = { nodeTimeoutMs: 10_000 };
  const root = copy({
    '"redis://127.0.0.1:6379?init=30s"': `"${url}", ${JSON.stringify(patient)}`,
    'host: "127.0.0.1", port: 6379': `host: "${server.host}", port: ${server.port}`,
    // The tests listen for these errors themselves.
    "console.error": "() => {}",
    ...replacements,
  });
  const module = (name) => import(pathToFileURL(join(root, `${name}.js`)).href);
  const { everlock } = await module("locks");
  return { server, module, everlock, rival: new Everlock(url, patient) };
}

/** A point at which the work waits until the test opens it. */
function gate() {
  const self = { isReached: false };
  const opened = new Promise((resolve) => (self.open = resolve));
  self.pass = () => {
    self.isReached = true;
    return opened;
  };
  self.reached = () => eventually("the work has reached its gate", () => self.isReached);
  return self;
}

/** The page's application, on a database that loses updates without a lock. `hooks` run within a transaction. */
async function shop(t, ...middleware) {
  const deployment = await deploy();
  const [{ app }, { db }] = await Promise.all(["app", "db"].map(deployment.module));
  const state = { balances: {}, begun: 0, errors: [], calls: [], hooks: {} };
  db.transaction = async (work) => {
    state.begun++;
    const writes = {};
    const result = await work({
      async deposit(id, amount) {
        writes[id] = (state.balances[id] ?? 0) + amount;
        await (state.hooks.deposit?.() ?? sleep(amount));
        return writes[id];
      },
    });
    await (state.hooks.commit?.() ?? sleep(5));
    Object.assign(state.balances, writes);
    return result;
  };
  const { everlock } = deployment;
  const withLock = everlock.withLock.bind(everlock);
  everlock.withLock = (options, work) => {
    const call = {};
    state.calls.push(call);
    return withLock(options, (lock) => work((call.lock = lock))).catch((error) => Promise.reject((call.error = error)));
  };

  const outer = express().set("env", "test").use(...middleware, app, (error, _request, _response, next) => {
    state.errors.push(error);
    next(error);
  });
  const listener = outer.listen(0, "127.0.0.1");
  await once(listener, "listening");
  t.after(() => listener.close().closeAllConnections());

  async function deposit(id, amount, signal) {
    const url = `http://127.0.0.1:${listener.address().port}/accounts/${id}/deposits`;
    const request = httpRequest(url, { method: "POST", headers: { "content-type": "application/json" }, agent: false, signal });
    const [response] = await once(request.end(JSON.stringify({ amount })), "response");
    const balance = state.balances[id];
    return { status: response.statusCode, retryAfter: response.headers["retry-after"], balance, body: (await response.toArray()).join("") };
  }

  /** Follows `Retry-After`, and returns all responses. */
  async function insist(id, amount) {
    const response = await deposit(id, amount);
    return response.retryAfter === undefined ? [response] : [response, ...await sleep(response.retryAfter * 1_000).then(() => insist(id, amount))];
  }
  return Object.assign(state, deployment, { deposit, insist });
}

/** Sends a deposit, and disconnects when `moment` has come. */
async function leave({ deposit }, moment) {
  const caller = new AbortController();
  const sent = assert.rejects(deposit("a", 1, caller.signal), { name: "AbortError" });
  await moment();
  caller.abort();
  await sent;
}

function testExpress() {
  test("loses no update among unequal requests", async (t) => {
    const { insist, balances, errors } = await shop(t);
    const amounts = [1, 120, 3, 40, 7, 250, 2, 15];
    const responses = await Promise.all(amounts.flatMap((amount) => [insist("a", amount), insist("b", 2 * amount)]));
    assert.deepEqual(new Set(responses.map((all) => all.at(-1).status)), new Set([200]));
    assert.deepEqual([balances, errors], [{ a: 438, b: 876 }, []]);
  });

  test("responds and releases only after the commit", async (t) => {
    const { deposit, hooks, rival } = await shop(t);
    const commit = gate();
    hooks.commit = commit.pass;
    const sent = deposit("a", 5);
    await commit.reached();
    await assert.rejects(rival.lock({ key: "account:a", wait: 500 }), ContendedError);
    commit.open();
    assert.deepEqual(await sent, { status: 200, retryAfter: undefined, balance: 5, body: '{"balance":5}' });
    await rival.withLock({ key: "account:a", wait: 0 }, () => {});
  });

  test("responds with 409 for a busy lock, and serves other accounts", async (t) => {
    const state = await shop(t);
    await state.rival.lock({ key: "account:a" });
    const [busy, other] = await Promise.all([state.deposit("a", 1), state.deposit("b", 1)]);
    assert.deepEqual([busy.status, busy.retryAfter, other.status, state.begun], [409, "1", 200, 1]);
  });

  test("ends the wait when the caller disconnects", async (t) => {
    const state = await shop(t);
    const held = await state.rival.lock({ key: "account:a" });
    await leave(state, () => eventually("the request waits", () => state.calls.length));
    const error = await eventually("the wait ends", () => state.calls[0].error);
    await held.release();
    assert.equal((await state.insist("a", 2)).at(-1).balance, 2);
    assert.deepEqual([error.name, state.begun, state.errors], ["AbortError", 1, []]);
  });

  test("takes no lock for a caller that has left during a middleware", async (t) => {
    const [arrived, passed] = [gate(), gate()];
    const state = await shop(t, express.json(), async (_request, response, next) => {
      void arrived.pass();
      await once(response, "close");
      next();
      setTimeout(passed.pass, 500);
    });
    await leave(state, arrived.reached);
    await passed.reached();
    assert.deepEqual([state.calls, state.errors], [[], []]);
  });

  test("keeps the lock and commits if the caller disconnects during the work", async (t) => {
    const state = await shop(t);
    const work = gate();
    state.hooks.deposit = work.pass;
    await leave(state, work.reached);
    await assert.rejects(state.rival.lock({ key: "account:a", wait: 1_000 }), ContendedError);
    work.open();
    await state.rival.withLock({ key: "account:a", wait: SOON }, () => assert.deepEqual([state.balances, state.errors], [{ a: 1 }, []]));
  });

  test("passes on an error of the work, also that of another lock", async (t) => {
    const state = await shop(t);
    await state.rival.lock({ key: "other" });
    state.hooks.deposit = () => state.everlock.lock({ key: "other", wait: 0 });
    const { status, retryAfter } = await state.deposit("a", 1);
    assert.deepEqual([status, retryAfter, state.errors.map(({ name }) => name), state.balances], [500, undefined, ["ContendedError"], {}]);
  });

  test("passes on the error for an invalid name", async (t) => {
    const state = await shop(t);
    assert.equal((await state.deposit("a".repeat(2_000), 1)).status, 500);
    assert.equal(state.errors[0].name, "InvalidRequestError");
  });

  for (const [moment, balances] of [["deposit", {}], ["commit", { a: 1 }]]) {
    test(`responds with 500 if the lock is lost during the ${moment}`, async (t) => {
      const state = await shop(t);
      state.hooks[moment] = async () => {
        await state.rival.revoke({ key: "account:a" });
        await eventually("the holder is told", () => state.calls[0].lock.signal.aborted);
      };
      assert.equal((await state.deposit("a", 1)).status, 500);
      assert.deepEqual([state.errors.map(({ name }) => name), state.balances], [["LockLostError"], balances]);
    });
  }

  test("responds with 503 while Redis is down, and in the pause", async (t) => {
    const state = await shop(t);
    await state.insist("a", 1);
    await state.server.kill();
    const down = await state.deposit("a", 1);
    assert.deepEqual([down.status, down.retryAfter], [503, "10"]);
    const restarted = performance.now();
    await state.server.start();
    const responses = await state.insist("a", 2);
    assert.match(responses.map(({ status }) => status).join(), /^(503,)+200$/);
    assert.ok(performance.now() - restarted > PAUSE);
    assert.deepEqual([state.balances, state.begun, state.errors], [{ a: 3 }, 2, []]);
  });
}

/** The page's worker. A job works for `data.time`, or runs the function in `hooks` that has its `data.name`. */
async function office(t, ...settings) {
  const deployment = await deploy(...settings);
  const [{ queue, worker }, sync] = await Promise.all(["worker", "sync"].map(deployment.module));
  const state = { runs: [], overlaps: [], completed: {}, failures: [], errors: [], hooks: {} };
  const busy = new Set();
  sync.hooks.sync = async ({ name, account, time }, signal) => {
    state.runs.push({ name, at: performance.now() });
    if (busy.has(account)) {
      state.overlaps.push(name);
    }
    busy.add(account);
    await (state.hooks[name]?.(signal) ?? sleep(time, undefined, { signal })).finally(() => busy.delete(account));
    return name;
  };
  worker.on("completed", (job) => (state.completed[job.data.name] = job));
  worker.on("failed", (job, error) => state.failures.push({ job, error }));
  worker.on("error", (error) => state.errors.push(error));
  t.after(() => Promise.all([worker.close(true), queue.close()]));
  await worker.waitUntilReady();
  return Object.assign(state, deployment, {
    queue,
    add: (name, account, time = 1, options = {}) => queue.add("sync", { name, account, time }, options),
    done: (...names) => eventually(`${names} have completed`, () => names.every((name) => state.completed[name]), Date.now() + 3 * SOON),
    started: (job, times) => eventually(`the job is started ${times} times`, async () => (await queue.getJob(job.id)).attemptsStarted >= times),
  });
}

/** Adds jobs of unequal lengths for three accounts, and returns their names. */
async function addUnequal({ add }, options) {
  const times = [900, 5, 300, 40, 1_500, 1, 120, 600, 10];
  return (await Promise.all(times.map((time, index) => add(`job ${index}`, "aabac"[index % 5], time, options)))).map(({ data }) => data.name);
}

/** Checks that each job has run once, alone, and in its first attempt. */
function assertRanOnce({ runs, completed, overlaps, failures }, names) {
  const counts = names.map((name) => [runs.filter((each) => each.name === name).length, completed[name].attemptsMade, completed[name].returnvalue]);
  assert.deepEqual([counts, overlaps, failures], [names.map((name) => [1, 1, name]), [], []]);
}

/** Checks that the jobs were delayed for the whole pause, and not in a tight loop. */
function assertWaited({ runs, completed }, names, restarted) {
  assert.deepEqual(runs.filter(({ name, at }) => names.includes(name) && at - restarted < PAUSE), []);
  const starts = names.map((name) => completed[name].attemptsStarted);
  assert.ok(Math.min(...starts) > 1 && Math.min(...starts) <= 12, `${starts} starts`);
}

/** Starts a job for the account `a`, which works until its gate is opened. */
async function addHolder(state) {
  const work = gate();
  state.hooks.holder = (signal) => {
    work.signal = signal;
    return work.pass();
  };
  await state.add("holder", "a");
  await work.reached();
  return work;
}

function testBullMq() {
  test("runs unequal jobs of one account one at a time", async (t) => {
    const state = await office(t);
    const names = await addUnequal(state);
    await state.done(...names);
    assertRanOnce(state, names);
  });

  test("delays jobs with a busy lock more often than they have attempts, and runs others meanwhile", async (t) => {
    const state = await office(t);
    const held = await state.rival.lock({ key: "account:a" });
    // These are more than the worker runs at a time.
    const names = Array.from({ length: 10 }, (_, index) => `busy ${index}`);
    const jobs = await Promise.all(names.map((name) => state.add(name, "a")));
    await state.add("free", "b");
    await Promise.all([state.done("free"), state.started(jobs[0], 5)]);
    assert.deepEqual(state.runs.map(({ name }) => name), ["free"]);
    await held.release();
    await state.done(...names);
    assertRanOnce(state, names);
  });

  test("fails a delayed job if the worker has maxStartedAttempts", async (t) => {
    const state = await office(t, [], { "concurrency: 8": "maxStartedAttempts: 2" });
    await state.rival.lock({ key: "account:a" });
    await state.add("busy", "a");
    const { error } = await eventually("the job fails", () => state.failures[0]);
    assert.match(error.message, /started more than/);
  });

  test("stops the work when the lock is lost, and tries again", async (t) => {
    const state = await office(t);
    state.hooks.lost = (signal) => {
      delete state.hooks.lost;
      return Promise.all([sleep(2 * SOON, undefined, { signal }), state.rival.revoke({ key: "account:a" })]);
    };
    await state.add("lost", "a");
    await state.done("lost");
    assert.deepEqual([state.failures.length, state.completed.lost.attemptsMade, state.overlaps], [1, 2, []]);
    assert.ok(state.failures[0].error.cause instanceof LockLostError);
  });

  test("repeats a job that has finished without its lock", async (t) => {
    const state = await office(t);
    state.hooks.late = async (signal) => {
      delete state.hooks.late;
      await Promise.all([once(signal, "abort"), state.rival.revoke({ key: "account:a" })]);
    };
    await state.add("late", "a");
    await state.done("late");
    assert.deepEqual([state.failures.map(({ error }) => error.name), state.runs.length], [["LockLostError"], 2]);
  });

  test("uses up the attempts for an error of the work, also that of another lock", async (t) => {
    const state = await office(t);
    await state.rival.lock({ key: "other" });
    state.hooks.nested = () => state.everlock.lock({ key: "other", wait: 0 });
    const job = await state.add("nested", "a");
    await eventually("the job fails", async () => state.runs.length > 3 || await job.isFailed());
    assert.equal(state.runs.length, 3);
  });

  test("delays new jobs through the pause after a restart without data", async (t) => {
    const state = await office(t);
    const holder = await addHolder(state);
    const queued = await state.add("queued", "a", 1, { delay: 10 * SOON });
    const restarted = performance.now();
    await state.server.restart();
    assert.equal(await state.queue.getJob(queued.id), undefined);
    const names = await addUnequal(state);
    await eventually("a job of another account runs", () => state.runs.length > 1, Date.now() + 2 * SOON);

    // The holder has kept its lock for longer than a lease.
    await assert.rejects(state.rival.lock({ key: "account:a", wait: 1_000 }), ContendedError);
    assert.equal(holder.signal.aborted, false);
    holder.open();
    await state.done(...names);
    assertRanOnce(state, names);
    assertWaited(state, names, restarted);
    await eventually("BullMQ can't record the end", () => state.errors.some(({ message }) => /moveToFinished/.test(message)));
    assert.equal(state.completed.holder, undefined);
  });

  test("keeps its jobs through a restart with an append-only file, and runs them after the pause", async (t) => {
    const state = await office(t, ["--appendonly", "yes", "--dir", folder()]);
    const holder = await addHolder(state);
    await state.queue.pause();
    const names = await addUnequal(state);
    const restarted = performance.now();
    await state.server.command("shutdown");
    await state.server.restart();
    await state.queue.resume();
    await eventually("a job of another account runs", () => state.runs.length > 1, Date.now() + 2 * SOON);
    assert.equal(holder.signal.aborted, false);
    holder.open();
    await state.done("holder", ...names);
    assertRanOnce(state, ["holder", ...names]);
    assertWaited(state, names, restarted);
  });

  test("says what a full server does with each policy", async () => {
    await Promise.all([["noeviction", false], ["volatile-lru", true]].map(async ([policy, pauses]) => {
      const { server, everlock } = await deploy(["--maxmemory-policy", policy]);
      await everlock.withLock({ key: "before" }, () => {});
      await server.command("set", "cached", "value", "ex", 600);
      await server.command("config", "set", "maxmemory", 1);
      await assert.rejects(everlock.lock({ key: "full", wait: 0 }), UnavailableError);
      await server.command("config", "set", "maxmemory", 0);
      const after = everlock.withLock({ key: "after", wait: 5_000 }, () => {});
      await (pauses ? assert.rejects(after, /paused|has evicted keys/) : after);
    }));
  });
}

describe("the page on Express and BullMQ", { concurrency: true, timeout: 6 * SOON }, () => {
  describe("Express", testExpress);
  describe("BullMQ", testBullMq);
});
