// The package in Jest, which evaluates it again for each file. Jest is too large for the folder's own packages.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { folder, redis } from "../servers.mjs";

const JEST = "jest@30.5.2";
const [FILES, BALLAST_MB] = [50, 32];

const [server, root] = [await redis(), folder()];
const inRoot = (program, ...args) => promisify(execFile)(program, args, { cwd: root, env: { ...process.env, NODE_TEST_CONTEXT: undefined, NO_COLOR: "1" } });
const jest = (...flags) => inRoot(process.execPath, "--expose-gc", "node_modules/jest/bin/jest.js", "--runInBand", "--no-watchman", ...flags);

writeFileSync(join(root, "package.json"), JSON.stringify({ private: true, jest: { transform: {}, testTimeout: 120_000, cacheDirectory: folder() } }));
await inRoot("npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", JEST, fileURLToPath(new URL("../..", import.meta.url)));
for (let file = 0; file < FILES; file += 1) {
  // No file closes its client, and each second one has fake timers.
  writeFileSync(join(root, `${file}.test.js`), `
    const { Everlock } = require("@everlock/node");
    ${file % 2 === 0 ? "" : "jest.useFakeTimers();"}
    globalThis.ballast = Array.from({ length: ${BALLAST_MB} }, () => new Array(2 ** 17).fill(0.5));
    globalThis.everlock = new Everlock("${server.url}?init=test", { nodeTimeoutMs: 10_000, onWarning() {} });
    test("a lock excludes a rival", () => everlock.withLock({ key: "job", wait: 60_000 }, async (lock) => {
      await expect(everlock.lock({ key: "job", wait: 0, signal: lock.signal })).rejects.toMatchObject({ code: "contended" });
    }));
  `);
}

test("fifty files in one process leave the heap level", async (t) => {
  const { stderr } = await jest("--logHeapUsage");
  const heaps = Array.from(stderr.matchAll(/(\d+) MB heap size/g), ([, size]) => Number(size));
  t.diagnostic(`the heap after each file, in MB: ${heaps}`);
  assert.equal(heaps.length, FILES);
  assert.ok(Math.min(...heaps.slice(-5)) < Math.min(...heaps.slice(2, 7)) + BALLAST_MB, `the heap has grown: ${heaps}`);
});

test("--detectOpenHandles reports nothing", async () => {
  const { stdout, stderr } = await jest("--detectOpenHandles");
  assert.match(stderr, new RegExp(`Tests: +${FILES} passed`));
  assert.doesNotMatch(stdout + stderr, /open handle|did not exit/);
});
