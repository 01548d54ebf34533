// A wrong setting of TLS is no outage. sdk/node/test/mistakes.test.mjs has the same for the addon.

import assert from "node:assert/strict";
import { createServer } from "node:https";
import { after, test } from "node:test";
import { ConfigurationError, Everlock } from "@everlock/client";
import { certificate, listen } from "./listeners.js";
import { SOON, devProxy } from "./servers.js";

const [server, identity] = await Promise.all([devProxy(), certificate()]);
after(() => server.stop());

function saying(message: RegExp): (error: unknown) => boolean {
  return (error) => error instanceof ConfigurationError && message.test(error.message) && error.cause instanceof Error;
}

for (const nodeHttp of [false, true]) {
  const lockAt = (endpoint: string, wait: number = Infinity): Promise<string> =>
    new Everlock({ endpoint, nodeHttp }).withLock({ key: "k", wait, signal: AbortSignal.timeout(SOON) }, () => "locked");

  test(`a failed handshake with each endpoint ends a wait without a limit, with nodeHttp: ${nodeHttp}`, async (t) => {
    const [address] = await listen(t, createServer(identity));
    const [distrusted, plain] = [`https://${address}`, server.url.replace("http:", "https:")];
    await Promise.all([
      assert.rejects(lockAt(distrusted), saying(/DEPTH_ZERO_SELF_SIGNED_CERT: .*NODE_EXTRA_CA_CERTS/)),
      assert.rejects(lockAt(plain), saying(/write http for https/)),
      assert.rejects(lockAt(`${distrusted},${plain}`), ConfigurationError),
      assert.rejects(new Everlock({ endpoint: distrusted, nodeHttp }).status({ key: "k" }), ConfigurationError),
    ]);
  });

  test(`another endpoint takes over, or may return, with nodeHttp: ${nodeHttp}`, async (t) => {
    const [distrusted] = await listen(t, createServer(identity));
    const [down] = await listen(t, createServer().on("connection", (socket) => socket.destroy()));
    assert.equal(await lockAt(`https://${distrusted},${server.url}`), "locked");
    await assert.rejects(lockAt(`https://${distrusted},http://${down}`, 0), { name: "UnavailableError" });
  });
}
