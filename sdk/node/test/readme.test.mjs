// The examples of README.md, run as its reader would.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { redis } from "./servers.mjs";

const PACKAGE = fileURLToPath(new URL("..", import.meta.url));
const examples = Array.from(readFileSync(`${PACKAGE}/README.md`, "utf8").matchAll(/^```js\n(.*?)^```$/gms), ([, code]) => code);

async function run(code) {
  return (await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", code], { cwd: PACKAGE })).stdout;
}

test("the first lock is taken on a new server, and its script ends by itself", async (t) => {
  const server = await redis();
  t.after(() => server.kill());
  assert.match(await run(examples[0].replace("redis://127.0.0.1:6379", server.url)), /^writing with token \d{16}\n42\n$/);
});

test("the other clients are created without a connection", async () => {
  assert.equal(examples.length, 2);
  assert.equal(await run(`${examples[1]}console.log(quorum instanceof Everlock, sentinel instanceof Everlock);`), "true true\n");
});
