// A callback for credentials, on a server whose password changes.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ConfigurationError } from "../dist/node/js/index.js";
import { Program, client, inWorker, isFree, source } from "./programs.mjs";
import { SOON, eventually, redis } from "./servers.mjs";

const ADMIN = ["--no-auth-warning", "--pass", "admin"];

const isClear = (problem) => (error) => error instanceof ConfigurationError && problem.test(error.message) && !error.message.includes("s3cret");

/** A server whose user `app` has one valid token. */
async function withTokens(t) {
  const server = await redis("--requirepass", "admin");
  t.after(() => server.kill());
  const tokens = {
    server,
    url: `${server.url}?init=test`,
    calls: [],
    warnings: [],
    disconnect: () => server.command(...ADMIN, "CLIENT", "KILL", "USER", "app"),
    isConnected: async () => (await server.command(...ADMIN, "CLIENT", "LIST")).includes("user=app"),
    client: (credentials) => client(tokens.url, { credentials, nodeTimeoutMs: 2000, onWarning: (line) => tokens.warnings.push(line) }),
    provide(address) {
      tokens.calls.push(address);
      return { username: "app", password: tokens.present };
    },
    async rotate(token) {
      await server.command(...ADMIN, "ACL", "SETUSER", "app", "on", `>${token}`, "~*", "&*", "+@all");
      tokens.present = token;
      await server.command(...ADMIN, "ACL", "SETUSER", "app", "resetpass", `>${token}`);
      await tokens.disconnect();
    },
  };
  await tokens.rotate("s3cret-1");
  return tokens;
}

describe("a client with credentials", { concurrency: true }, () => {
  for (const kind of ["sync", "async"]) {
    test(`keeps its lock when the token of a ${kind} function changes, also after close`, async (t) => {
      const tokens = await withTokens(t);
      const everlock = tokens.client(kind === "sync" ? tokens.provide : (address) => sleep(10).then(() => tokens.provide(address)));
      await everlock.withLock({ key: "job", lease: 4000, wait: SOON }, async (lock) => {
        await everlock.close();
        await tokens.rotate("s3cret-2");
        await sleep(5000);
        assert.ok(lock.isHeld);
      });
      assert.deepEqual(new Set(tokens.calls), new Set([tokens.server.address]));
    });
  }

  test("gets a new token while it is idle", async (t) => {
    const tokens = await withTokens(t);
    // In this process, the calls of other clients would collect its questions.
    const program = new Program(source(tokens.url.replace("//", "//app@"), `
      let token = "s3cret-1";
      globalThis.everlock = new Everlock(urls, { credentials: () => token, nodeTimeoutMs: 10_000 });
      await everlock.status({ key: "job" });
      await sleep(100);
      token = "s3cret-2";
      say("idle");
      await once(process.stdin, "data");
      process.exit();
    `));
    await program.says("idle");
    await tokens.rotate("s3cret-2");
    await eventually("the client has logged in again", tokens.isConnected);
    program.tell();
    await program.ends();
  });

  test("asks for no token between close and its next call", async (t) => {
    const tokens = await withTokens(t);
    const everlock = tokens.client(tokens.provide);
    assert.ok(await isFree(everlock, "job", SOON));
    await everlock.close();
    const calls = tokens.calls.length;
    await sleep(6000);
    assert.equal(tokens.calls.length, calls);
    assert.ok(await isFree(everlock, "job", SOON));
  });

  test("reconnects while the event loop is blocked", async (t) => {
    const tokens = await withTokens(t);
    const program = new Program(source(tokens.url, `
      const everlock = new Everlock(urls, { credentials: () => ({ username: "app", password: "s3cret-1" }), nodeTimeoutMs: 2000 });
      await everlock.withLock({ key: "job", lease: 4000, wait: ${SOON} }, () => (say("held"), blockUntilTold()));
    `));
    await program.says("held");
    assert.notEqual(await tokens.disconnect(), "0");
    await sleep(5000);
    program.tell();
    await program.ends();
  });

  test("keeps its lock while the function fails, and warns once", async (t) => {
    const tokens = await withTokens(t);
    let provide = tokens.provide;
    await tokens.client((address) => provide(address)).withLock({ key: "job", lease: 4000, wait: SOON }, async () => {
      provide = () => Promise.reject(new RangeError("s3cret-1"));
      await tokens.disconnect();
      await sleep(6000);
    });
    assert.equal(tokens.warnings.filter((line) => /earlier credentials.*thrown RangeError/.test(line)).length, 1);
    assert.doesNotMatch(tokens.warnings.join(), /s3cret/);
  });

  test("names the problem of its function, but no secret", async (t) => {
    const tokens = await withTokens(t);
    const problems = [
      [() => JSON.parse("s3cret-1"), /thrown SyntaxError/],
      [() => Promise.reject("s3cret-1"), /thrown a value of the type string/],
      [() => ({ token: "s3cret-1" }), /type object: return the password as a string/],
      [() => {}, /type undefined/],
      [() => "", /an empty password/],
      [() => "s3cret".repeat(11_000), /more than 64 KiB/],
      [() => "s3cret-0", /refused the login/],
    ];
    await Promise.all(problems.map(([provide, problem]) => assert.rejects(isFree(tokens.client(provide), "job"), isClear(problem))));
    assert.doesNotMatch(tokens.warnings.join(), /s3cret/);
  });

  test("lets its process and its worker end, also if the function hangs", async (t) => {
    const tokens = await withTokens(t);
    const file = source(tokens.url.replace("//", "//app@"), `
      await new Everlock(urls, { credentials: () => "s3cret-1", nodeTimeoutMs: 10_000 }).withLock({ key: "job", wait: ${SOON} }, () => {});
      const warnings = [];
      const hanging = new Everlock(urls, { credentials: () => new Promise(() => {}), patienceMs: 3000, onWarning: (line) => warnings.push(line) });
      await assert.rejects(hanging.withLock({ key: "job", wait: 0 }, () => {}), { name: "UnavailableError" });
      assert.match(warnings.join(), /until the callback for credentials answers/);
    `);
    await Promise.all([new Program(file).ends(), new Program(inWorker(file)).ends()]);
  });

  test("is collected although its function refers to it", async (t) => {
    const tokens = await withTokens(t);
    const program = new Program(source(tokens.url.replace("//", "//app@"), `
      await (async () => {
        const everlock = new Everlock(urls, { credentials: () => everlock && "s3cret-1", nodeTimeoutMs: 10_000 });
        await everlock.status({ key: "job" });
      })();
      say("used");
      setInterval(gc, 100).unref();
      await once(process.stdin, "data");
      process.exit();
    `), "--expose-gc");
    await program.says("used");
    await eventually("the client has disconnected", async () => !(await tokens.isConnected()));
    program.tell();
    await program.ends();
  });

  test("refuses a fixed password, and a file beside the function", () => {
    assert.throws(() => client("redis://127.0.0.1:1", { credentials: "s3cret" }), { message: /^credentials takes a function: [^3]+$/ });
    assert.throws(() => client("redis://127.0.0.1:1", { credentials: () => "", passwordFile: "file" }), /remove one of the two/);
  });
});
