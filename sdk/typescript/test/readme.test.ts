// Runs the examples of the README. Only the endpoint is replaced, and for the addon the package.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { basename, dirname } from "node:path";
import { type TestContext, after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { endpointOf, isHttp } from "./client.js";
import { built, devProxy, singleProxy } from "./servers.js";

const folder = fileURLToPath(new URL("./generated/", import.meta.url));
const examples = readdirSync(folder).filter((name) => /^example-.*\.js$/.test(name));

// Examples use the same keys, and some leave their locks held.
// So each gets its own proxy, or with the addon its own identity, which the example with an API key needs anyway.
const shared = isHttp ? undefined : await singleProxy("5m");
after(() => shared?.stop());

async function endpointFor(context: TestContext, name: string): Promise<string> {
  if (shared !== undefined) {
    return `${endpointOf(shared)}?identity=${basename(name, ".js")}`;
  }
  const server = await devProxy();
  context.after(() => server.stop());
  return server.url;
}

test("the README has examples", () => assert.ok(examples.includes("example-current-1.js")));

test("the unit test of the README needs neither a server nor the program", async () => {
  const name = examples.find((one) => readFileSync(folder + one, "utf8").includes("FakeEverlock"));
  const flags = ["--test-reporter=tap", "--import", "data:text/javascript,delete globalThis.fetch"];
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, folder + name], { env: { PATH: "" } });
  assert.match(stdout, /^# pass 1$/m);
});

for (const name of examples) {
  test(`${name} of the README runs`, async (context) => {
    // One example starts a proxy, and has tests of its own.
    const PATH = `${dirname(built("everlock"))}:${process.env["PATH"]}`;
    const env = { ...process.env, PATH, NODE_TEST_CONTEXT: undefined, EVERLOCK_ENDPOINT: await endpointFor(context, name) };
    const { stdout, stderr } = await promisify(execFile)(process.execPath, [folder + name], { env });
    assert.equal(stderr, "");
    assert.notEqual(stdout, "", "every example prints something");
  });
}
