// The test double: the same results as a server, its controls, and fake timers.

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { ContendedError, type EverlockError, FakeEverlock, type Lock, LockLostError, UnavailableError } from "@everlock/client";
import { Everlock, anyServer, endpointOf, httpTest } from "./client.js";

const DAY = 86_400_000;
const once = { key: "k", wait: 0, lease: 60_000 };

function withFakeTimers(t: TestContext): FakeEverlock {
  t.mock.timers.enable({ apis: ["Date", "setTimeout"] });
  return new FakeEverlock();
}

function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(() => "ok", (error: EverlockError) => `${error.name} ${error.code}`);
}

async function stateOf(everlock: Everlock, key: string): Promise<unknown> {
  const { locked, note, permitsHeld, finished } = await everlock.status({ key });
  return [locked, note, permitsHeld, finished, (await everlock.list({ prefix: key })).locks.map(({ kind }) => kind)];
}

async function pair(everlock: Everlock, key: string, first: object, second: object): Promise<unknown> {
  await using held = await everlock.lock({ ...once, key, note: "a#b", ...first });
  const other = await everlock.acquire({ ...once, key, ...second, softFail: true });
  return [key, held.permitNumbers.length, other.acquired ? held.permitNumbers.includes(other.permit!) : other.code, await stateOf(everlock, key)];
}

async function story(everlock: Everlock): Promise<unknown[]> {
  const seen: unknown[] = [];
  const { config } = await everlock.acquire({ ...once, also: ["other"], minHold: DAY });
  seen.push(await codeOf(everlock.lock({ ...once, key: "other" })), await codeOf(everlock.extend(config)));
  seen.push(await codeOf(everlock.release({ key: "k", uuid: "stranger" })), await everlock.release(config));
  seen.push(await stateOf(everlock, "k"), await codeOf(everlock.lock(once)), await codeOf(everlock.revoke({ key: "k" })));
  await everlock.withLock({ ...once, upgradable: true }, async (reader) => {
    await everlock.withLock({ ...once, shared: true }, async (plain) => {
      seen.push(await codeOf(reader.upgrade({ wait: 0 })), await codeOf(plain.upgrade({ wait: 0 })));
    });
    const writer = await reader.upgrade();
    seen.push(writer.fencingToken > reader.fencingToken, reader.isHeld, await stateOf(everlock, "k"));
    seen.push((await writer.downgrade()).isHeld, await codeOf(writer.extend(1_000)), await stateOf(everlock, "k"));
  });
  return [...seen, await stateOf(everlock, "k"), await codeOf(everlock.revoke({ key: "k" }))];
}

test("the double gives the results of a server", async (t) => {
  const server = await anyServer();
  t.after(() => server.stop());
  const [fake, real] = [new FakeEverlock(), new Everlock({ endpoint: endpointOf(server) })];
  // If readers and permits share a key, the result of a proxy depends on its random choice of numbers.
  const families = [[{}, { shared: true }, { upgradable: true }], [{}, { permits: 1 }, { permits: 3 }, { permits: 3, take: 2 }]];
  const cases = families.flatMap((kinds) => kinds.flatMap((first) => kinds.map((second) => ({ first, second }))));
  const pairs = (everlock: Everlock): Promise<unknown[]> =>
    Promise.all(cases.map(({ first, second }, index) => pair(everlock, `${index}.`, first, second)));
  assert.deepEqual(await pairs(fake), await pairs(real));
  assert.deepEqual(await story(fake), await story(real));
});

httpTest("fifty callers take turns in order, while no timer runs", async (t) => {
  const everlock = withFakeTimers(t);
  let count = 0;
  const tokens: number[] = [];
  const increment = async (lock: Lock): Promise<number> => {
    count = await turn(count + 1);
    assert.ok(tokens.every((earlier) => earlier < lock.fencingToken));
    return tokens.push(lock.fencingToken);
  };
  const turns = Array.from({ length: 50 }, (_, index) => index + 1);
  assert.deepEqual(await Promise.all(turns.map(() => everlock.withLock({ key: "k", fifo: true }, increment))), turns);
  assert.equal(count, 50);
});

httpTest("a wait for a busy key ends with its time, its signal, or the lock", async (t) => {
  const [everlock, controller] = [withFakeTimers(t), new AbortController()];
  everlock.setBusy("k");
  const short = everlock.lock({ key: "k", wait: DAY });
  const aborted = everlock.lock({ key: "k", wait: 2 * DAY, signal: controller.signal });
  const long = everlock.lock({ key: "k", wait: 2 * DAY });
  assert.ok((await everlock.status({ key: "k" })).locked);
  t.mock.timers.tick(DAY);
  await assert.rejects(short, ContendedError);
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  everlock.setBusy("k", false);
  assert.ok((await long).isHeld);
});

httpTest("no timer ends a wait without a limit", async (t) => {
  const everlock = withFakeTimers(t);
  everlock.setBusy("k");
  const endless = everlock.lock({ key: "k", wait: Infinity });
  t.mock.timers.runAll();
  everlock.setBusy("k", false);
  assert.ok((await endless).isHeld);
});

httpTest("a jump of the time ends only the locks that are not renewed", async (t) => {
  const everlock = withFakeTimers(t);
  const kinds = [{}, { renew: false }, { maxHold: DAY }, { maxHold: 3 * DAY }];
  const signals = await Promise.all(kinds.map(async (kind, index) => (await everlock.lock({ key: `${index}`, ...kind })).signal));
  t.mock.timers.tick(2 * DAY);
  assert.deepEqual(signals.map(({ aborted }) => aborted), [false, true, true, false]);
});

httpTest("a minimum hold lasts for its time, or until it is lost", async (t) => {
  const everlock = withFakeTimers(t);
  const run = (): Promise<void> => everlock.withLock({ ...once, minHold: 31 * DAY }, () => {});
  await run();
  t.mock.timers.tick(31 * DAY - 1);
  await assert.rejects(run(), ContendedError);
  t.mock.timers.tick(1);
  await run();
  assert.deepEqual([everlock.lose("k"), everlock.lose("k")], [true, false]);
  await run();
});

httpTest("a loss is signalled at once, and the late release spares the next holder", async () => {
  const everlock = new FakeEverlock();
  const lost = await everlock.lock(once);
  everlock.lose("k");
  assert.ok(lost.signal.reason instanceof LockLostError && !lost.isHeld);
  await everlock.lock(once);
  await assert.rejects(lost.release(), LockLostError);
  await assert.rejects(everlock.lock(once), ContendedError);
});

httpTest("an outage ends waits, and a failed release leaves the lock for its lease", async (t) => {
  t.mock.timers.enable({ apis: ["Date", "setTimeout"] });
  const failures: string[] = [];
  const everlock = FakeEverlock.fromEnv({ onReleaseFailure: ({ code }) => failures.push(code) });
  await everlock.withLock(once, async () => {
    const waiting = everlock.lock({ key: "k" });
    everlock.setUnavailable();
    await assert.rejects(waiting, UnavailableError);
    await assert.rejects(everlock.status({ key: "k" }), UnavailableError);
  });
  assert.deepEqual(failures, ["unavailable"]);
  everlock.setUnavailable(false);
  await assert.rejects(everlock.lock(once), ContendedError);
  t.mock.timers.tick(once.lease);
  assert.ok((await everlock.lock(once)).isHeld);
});
