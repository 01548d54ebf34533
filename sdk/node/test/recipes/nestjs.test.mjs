// Runs the code of docs/guides/recipes.md#nestjs. Each instance is a process, whose schedule is each second.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { client, isFree } from "../programs.mjs";
import { SOON, eventually, redis, start } from "../servers.mjs";
import { compile, guide, sectionOf } from "./pages.mjs";

// The work goes on until the test writes to the process.
const copy = await compile(sectionOf(guide("recipes"), "NestJS"), {
  "reports.ts": `
    import { once } from "node:events";
    export async function sendReports(signal: AbortSignal): Promise<void> {
      console.log("the job begins");
      await once(process.stdin, "data", { signal });
      console.log("the job ends");
    }`,
});

/** Starts an instance, and waits until its schedule runs. */
async function instance(t, url, replacements = {}) {
  const cwd = copy({ "redis://127.0.0.1:6379?init=30s": url, "patienceMs:": "nodeTimeoutMs: 10_000, patienceMs:", "0 3 * * *": "* * * * * *", ...replacements });
  const child = start(process.execPath, ["--eval", 'import("./main.js").then(() => console.log("started"))'], { cwd, stdio: "pipe" });
  t.after(() => child.kill("SIGKILL"));
  const self = { child, output: "", closed: once(child, "close") };
  [child.stdout, child.stderr].forEach((stream) => stream.on("data", (text) => (self.output += text)));
  self.says = (text) => eventually(`the instance says ${text}`, () => self.output.includes(text)).catch(() => assert.fail(self.output));
  self.stop = async () => {
    child.kill("SIGTERM");
    assert.deepEqual(await Promise.race([self.closed, sleep(SOON, "still runs", { ref: false })]), [null, "SIGTERM"], self.output);
  };
  await self.says("started");
  return self;
}

describe("the scheduled method", { concurrency: 2 }, () => {
  test("runs on one of three instances, also if these are late", async (t) => {
    const url = `${(await redis()).url}?init=test`;
    const all = await Promise.all([1, 2, 3].map(() => instance(t, url)));
    const runner = await eventually("the job begins", () => all.find(({ output }) => output.includes("the job begins")));
    await sleep(2_000);
    runner.child.stdin.write("\n");
    await runner.says("the job ends");
    await sleep(2_000);
    await Promise.all(all.map(({ stop }) => stop()));
    const output = all.map((one) => one.output).join("");
    assert.equal(output.match(/the job begins/g).length, 1);
    assert.doesNotMatch(output, /ERROR|is closed while/);
  });

  test("delays a shutdown, and keeps its lock until it has ended", async (t) => {
    const url = `${(await redis()).url}?init=test`;
    const one = await instance(t, url, { "minHold: HOUR": "lease: 300_000" });
    await one.says("the job begins");
    const stopped = one.stop();
    assert.equal(await Promise.race([one.closed, sleep(2_000, "runs")]), "runs");
    assert.equal(await isFree(client(url), "reports"), false);
    one.child.stdin.write("\n");
    await stopped;
    assert.match(one.output, /the job ends/);
    assert.ok(await isFree(client(url), "reports"));
  });

  test("waits through a pause", async (t) => {
    const one = await instance(t, `${(await redis()).url}?init=5s`);
    await one.says("the job begins");
    assert.match(one.output, /new locks are paused/);
    assert.doesNotMatch(one.output, /ERROR/);
  });

  test("does not delay a shutdown in an outage", async (t) => {
    const server = await redis();
    await server.kill();
    const one = await instance(t, `${server.url}?init=test`);
    await one.says("is down");
    await one.stop();
    assert.doesNotMatch(one.output, /the job begins|ERROR/);
  });

  test("is stopped and logged if it loses its lock", async (t) => {
    const url = `${(await redis()).url}?init=test`;
    const one = await instance(t, url);
    await one.says("the job begins");
    await client(url).revoke({ key: "reports" });
    await one.says("ERROR");
    assert.match(one.output, /it was revoked/);
  });
});
