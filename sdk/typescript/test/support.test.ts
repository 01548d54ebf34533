// A server that ignores an option grants another lock than was asked for.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Everlock, UnexpectedResponseError } from "@everlock/client";
import { NOT_IN_EVERMIND, ignoring } from "./ignoring.js";
import { type Server, devProxy, isFree } from "./servers.js";

let server: Server;
before(async () => {
  server = await devProxy();
});
after(() => server.stop());

const names = (option: string) => (error: unknown): boolean =>
  error instanceof UnexpectedResponseError && error.code === "unsupported" &&
  error.message.includes(`the option ${option},`) && error.message.includes("Use an everlock proxy");

const IGNORED = [
  ["take", { permits: 3, take: 3 }],
  ["upgradable", { upgradable: true }],
  ["also", { also: ["other"] }],
  ["permits", { permits: 3 }],
  ["shared", { shared: true }],
  ["exclusive", { exclusive: true }],
] as const;

for (const [option, options] of IGNORED) {
  test(`if the server ignores ${option}, the acquire fails and its lock is released`, async () => {
    const everlock = new Everlock({ endpoint: server.url, fetch: ignoring([option, "take", "step"]) });
    const lock = { ...options, lease: 60_000 };
    await assert.rejects(everlock.acquire({ ...lock, key: option, softFail: true }), names(option));
    await assert.rejects(everlock.withLock({ ...lock, key: option }, () => assert.fail("it runs")), names(option));
    await everlock.settled();
    assert.ok(await isFree(server.url, option));
  });
}

test("a conversion that the server ignores fails, and the owner keeps its lock", async () => {
  const everlock = new Everlock({ endpoint: server.url, fetch: ignoring(["upgrade", "downgrade", "take", "step"]) });
  const writer = await everlock.acquire({ key: "writer", lease: 60_000 });
  await assert.rejects(everlock.acquire({ ...writer.config, upgrade: true }), names("upgrade"));
  const reader = await everlock.acquire({ key: "reader", shared: true, lease: 60_000 });
  await assert.rejects(everlock.acquire({ key: "reader", uuid: reader.config.uuid, downgrade: true }), names("downgrade"));
  await everlock.settled();
  await Promise.all([everlock.release(writer.config), everlock.release(reader.config)]);
});

test("options that ask for nothing work with Evermind's fields alone", async () => {
  const everlock = new Everlock({ endpoint: server.url, fetch: ignoring(NOT_IN_EVERMIND) });
  const options = { key: "plain", also: [], shared: false, exclusive: false, take: 1, upgradable: false, minHold: 0 };
  assert.equal(await everlock.withLock(options, () => "done"), "done");
});

test("the lease of an acquire covers a minimum hold that the server ignores", async () => {
  const everlock = new Everlock({ endpoint: server.url, fetch: ignoring(["minHold", "step"]) });
  const { config, validity } = await everlock.acquire({ key: "minimum", minHold: 120_000 });
  assert.ok(config.lease === 120_000 && validity > 60_000);
  assert.ok((await everlock.status({ key: "minimum" })).remaining! > 60_000);
});

test("the config of a conversion has only the caller's options", async () => {
  const { config } = await new Everlock({ endpoint: server.url }).acquire({ key: "config", upgradable: true });
  assert.equal("take" in config, false);
});
