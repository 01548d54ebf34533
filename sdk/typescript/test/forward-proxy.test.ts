// An error names the forward proxy only where the runtime may use it. `frameworks/bun.test.js` follows the advice.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { test } from "node:test";
import { promisify } from "node:util";

test("an error names the forward proxy without its password", async (context) => {
  // This server refuses each request, as the endpoint and as the forward proxy.
  const server = createServer((socket) => socket.once("data", () => socket.end("HTTP/1.1 403 No\r\ncontent-length: 0\r\n\r\n")).on("error", () => {}));
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const says = async (env: Record<string, string>, options: object = {}): Promise<string> => {
    const program = `
      import { Everlock } from "@everlock/client";
      const everlock = new Everlock(${JSON.stringify({ endpoint: `http://${address}`, ...options })});
      await everlock.status({ key: "job" }).catch((error) => console.log(error.message));`;
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { env });
    assert.match(stdout, /status of "job"/);
    assert.doesNotMatch(stdout, /cret/);
    return stdout;
  };
  const set = { http_proxy: `http://ada:s3@cret@${address}/` };
  const used = { ...set, NODE_USE_ENV_PROXY: "1" };

  const said = await says(used);
  assert.ok(said.includes(`forward proxy ${address} in http_proxy: to connect without it, add 127.0.0.1 to NO_PROXY`), said);
  assert.match(await says({ ...used, no_proxy: "other" }), /add 127.0.0.1 to no_proxy/);

  assert.doesNotMatch(await says(set), /forward/);
  assert.doesNotMatch(await says({ ...used, NO_PROXY: "other, 127.0.0.1" }), /forward/);
  assert.doesNotMatch(await says(used, { nodeHttp: true }), /forward/);
});
