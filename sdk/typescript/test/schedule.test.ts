// The README's recipe for a nightly job, on real servers, where an hour takes a quarter of a second.

import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { FakeEverlock, type Lock, type LockOptions } from "@everlock/client";
import { Everlock, endpointOf } from "./client.js";
import { type Server, singleProxy } from "./servers.js";

const HOUR = 250;

class Scaled extends Everlock {
  override lock(options: LockOptions): Promise<Lock> {
    return super.lock({ ...options, minHold: Math.round(((options.minHold ?? 0) * HOUR) / 3_600_000) });
  }
}

describe("the nightly job", { concurrency: true }, () => {
  let server: Server;
  let runNightly: (everlock: Everlock, job: () => void, minHold?: number) => Promise<boolean>;
  before(async () => {
    server = await singleProxy("30s");
    process.env["EVERLOCK_ENDPOINT"] = endpointOf(server);
    const folder = new URL("./generated/", import.meta.url);
    const examples = readdirSync(folder).filter((name) => /^example-current-.*\.js$/.test(name)).map((name) => new URL(name, folder));
    ({ runNightly } = await import(String(examples.find((file) => readFileSync(file, "utf8").includes("runNightly")))));
  });
  after(() => server.stop());

  const start = (prefix: string, minHold?: number): Promise<boolean> =>
    runNightly(new Scaled({ endpoint: endpointOf(server), prefix }), () => {}, minHold);

  // Three machines start the job. It resolves so many hours after the first one has run it.
  async function night(prefix: string, hours: number = 0): Promise<void> {
    const began = performance.now();
    const first = await start(prefix);
    const day = sleep(hours * HOUR);
    const runs = [first, await start(prefix), await start(prefix)];
    assert.ok(first, "the night was skipped");
    // A busy machine may spread the starts over more than the minimum hold.
    assert.ok(runs.filter(Boolean).length <= 1 + (performance.now() - began) / HOUR, "the job ran twice");
    await day;
  }

  for (const [name, hours] of Object.entries({ "a short day": 22, "a delayed start": 13 })) {
    test(`runs after ${name}`, async () => {
      await night(name, hours);
      await night(name);
    });
  }

  test("runs after repetitions, also just before the night", async () => {
    await night("repeated", 10);
    assert.ok(await start("repeated"));
    await sleep(13 * HOUR);
    assert.ok(await start("repeated", 0));
    await night("repeated");
  });

  test("runs again within its minimum only on request, or after a loss", async () => {
    const [real, fake] = [new Everlock({ endpoint: endpointOf(server), prefix: "unscaled" }), new FakeEverlock()];
    const both = (): Promise<boolean[]> => Promise.all([real, fake].map((everlock) => runNightly(everlock, () => {})));
    assert.deepEqual([await both(), await both()], [[true, true], [false, false]]);
    await real.revoke({ key: "nightly" });
    fake.lose("nightly");
    assert.deepEqual([await both(), await both()], [[true, true], [false, false]]);
  });
});
