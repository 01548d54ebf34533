// Runs the examples of the README. Only the endpoint is replaced.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { dirname } from "node:path";
import { afterEach, beforeEach, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { type Server, built, devProxy } from "./servers.js";

const folder = fileURLToPath(new URL("./generated/", import.meta.url));
const examples = readdirSync(folder).filter((name) => /^example-.*\.js$/.test(name));

// Examples use the same keys, and some leave their locks held.
let server: Server;
beforeEach(async () => {
  server = await devProxy();
});
afterEach(async () => {
  await server.stop();
});

test("the README has examples", () => assert.ok(examples.includes("example-current-1.js")));

test("the unit test of the README needs neither a server nor the program", async () => {
  const name = examples.find((one) => readFileSync(folder + one, "utf8").includes("FakeEverlock"));
  const flags = ["--test-reporter=tap", "--import", "data:text/javascript,delete globalThis.fetch"];
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, folder + name], { env: { PATH: "" } });
  assert.match(stdout, /^# pass 1$/m);
});

for (const name of examples) {
  test(`${name} of the README runs`, async () => {
    // One example starts a proxy, and has tests of its own.
    const PATH = `${dirname(built("everlock"))}:${process.env["PATH"]}`;
    const env = { ...process.env, PATH, NODE_TEST_CONTEXT: undefined, EVERLOCK_ENDPOINT: server.url };
    const { stdout, stderr } = await promisify(execFile)(process.execPath, [folder + name], { env });
    assert.equal(stderr, "");
    assert.notEqual(stdout, "", "every example prints something");
  });
}
