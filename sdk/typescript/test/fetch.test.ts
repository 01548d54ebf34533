// The `fetch` of Node.js behind a gateway that offers HTTP/2, and behind a forward proxy.

import assert from "node:assert/strict";
import { createServer as createHttpServer, setGlobalProxyFromEnv } from "node:http";
import { createSecureServer } from "node:http2";
import { type Socket, connect, createServer } from "node:net";
import { text } from "node:stream/consumers";
import { type TestContext, after, before, test } from "node:test";
import { setDefaultCACertificates } from "node:tls";
import { Everlock } from "@everlock/client";
import { type Certificate, certificate, listen } from "./listeners.js";
import { type Server, devProxy, eventually } from "./servers.js";

let server: Server;
let identity: Certificate;
before(async () => {
  [server, identity] = await Promise.all([devProxy(), certificate()]);
  setDefaultCACertificates([identity.cert]);
});
after(() => server.stop());

interface Gateway {
  readonly url: string;
  // The version of HTTP and the path of each request that was answered.
  readonly seen: string[];
  // The open connections lose all data from now on, as after a firewall has forgotten them.
  silence(): void;
}

async function gateway(t: TestContext): Promise<Gateway> {
  const seen: string[] = [];
  const secure = createSecureServer({ ...identity, allowHTTP1: true }, async (request, response) => {
    const init = { method: "POST", headers: { "content-type": "application/json" }, body: await text(request) };
    const answer = await fetch(`${server.url}${request.url}`, init);
    response.writeHead(answer.status, { "content-type": "application/json" }).end(await answer.text());
    seen.push(`${request.httpVersion} ${request.url}`);
  });
  const [inner] = await listen(t, secure);
  const [address, sockets] = await listen(t, createServer((socket) => join(socket, inner)));
  return { url: `https://${address}`, seen, silence: () => sockets.forEach((socket) => socket.unpipe().resume()) };
}

function join(socket: Socket, address: string): void {
  const other = connect(Number(address.split(":")[1]), "127.0.0.1").on("error", () => socket.destroy());
  socket.on("close", () => other.destroy()).pipe(other).pipe(socket);
}

test("a lock is renewed on another connection if its own goes silent", async (t) => {
  const { url, seen, silence } = await gateway(t);
  // The first renewal is due before an idle connection is closed.
  await new Everlock({ endpoint: url }).withLock({ key: "silent", lease: 9_000 }, async (lock) => {
    silence();
    await eventually("the lock is renewed or lost", () => seen.length > 1 || !lock.isHeld);
    lock.throwIfLost();
  });
  assert.match(String(seen[1]), /extend$/);
});

test("fetch follows a global forward proxy, and nodeHttp does not", async (t) => {
  const { url, seen } = await gateway(t);
  const forward = createHttpServer().on("connect", (request, socket: Socket) => {
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    join(socket, String(request.url));
  });
  const [address, tunnels] = await listen(t, forward);
  const clients = [true, false].map((nodeHttp) => new Everlock({ endpoint: url, nodeHttp }));
  t.after(setGlobalProxyFromEnv({ HTTPS_PROXY: `http://${address}` }));
  await clients[0]!.status({ key: "k" });
  assert.equal(tunnels.length, 0);
  await clients[1]!.status({ key: "k" });
  assert.equal(tunnels.length, 1);
  assert.deepEqual(seen, ["1.1 /lock/status", "1.1 /lock/status"]);
});

test("the option fetch keeps its own dispatcher", async (t) => {
  const { url, seen } = await gateway(t);
  await new Everlock({ endpoint: url, fetch }).status({ key: "k" });
  assert.deepEqual(seen, ["2.0 /lock/status"]);
});
