import { expect, test } from "bun:test";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { pipeline } from "node:stream";
import { Everlock } from "@everlock/client";
import { probe } from "./probe.js";

test("errors of a required client are instances of the imported classes", async () => {
  expect(await probe(require("@everlock/client").Everlock.fromEnv())).toBe("copies: 2, busy: true");
});

test("fifty locks in a row share a connection", async () => {
  const { hostname, port } = new URL(process.env.EVERLOCK_ENDPOINT);
  let connections = 0;
  const relay = createServer((socket) => {
    connections += 1;
    pipeline(socket, connect(Number(port), hostname), socket, () => {});
  });
  await once(relay.listen(0, "127.0.0.1").unref(), "listening");
  const everlock = new Everlock({ endpoint: `http://127.0.0.1:${relay.address().port}` });
  const lock = () => everlock.withLock({ key: "bun", lease: 60_000 }, () => {});
  await Array.from({ length: 50 }).reduce((earlier) => earlier.then(lock), Promise.resolve());
  expect(connections).toBe(1);
});

test("a forward proxy that is down can be avoided", async () => {
  const down = createServer();
  await once(down.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${down.address().port}`;
  await once(down.close(), "close");
  const program = `
    import { Everlock } from "@everlock/client";
    const locked = Everlock.fromEnv().withLock({ key: "forward", wait: 0 }, () => "locked");
    console.log(await locked.catch((error) => error.message));
    process.exit();`;
  const says = (more) => {
    const env = { EVERLOCK_ENDPOINT: process.env.EVERLOCK_ENDPOINT, all_proxy: `http://ada:s3cret@${address}`, ...more };
    return Bun.spawnSync([process.execPath, "--eval", program], { env }).stdout.toString();
  };
  const said = says({});
  expect(said).toContain("the connection failed");
  expect(said).not.toContain("s3cret");
  expect(says({ NO_PROXY: new URL(process.env.EVERLOCK_ENDPOINT).hostname })).toBe("locked\n");
});
