// Each kind of URL, and the options that choose the servers, the login and the locks.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { Everlock as HttpClient } from "../../typescript/dist/esm/index.js";
import { Everlock } from "../dist/node/js/index.js";
import { LONG, Program, QUIET, client, inWorker, isFree, source } from "./programs.mjs";
import { EVERLOCK, SOON, certificate, eventually, folder, freeAddress, nodes, proxy, redis, redisAt, run } from "./servers.mjs";

/** Each of the two is refused while the other has the lock, and the tokens rise. */
async function exclude(one, other, key = "job") {
  const turn = (holder, rival) =>
    holder.withLock({ key, lease: LONG, wait: SOON }, async (lock) => {
      assert.equal(await isFree(rival, key), false);
      return lock.fencingToken;
    });
  assert.ok((await turn(one, other)) < (await turn(other, one)));
}

/** The keys that the server has for this lock while the client holds it. */
function keysOf(everlock, server, key) {
  return everlock.withLock({ key, wait: SOON }, async () => (await server.command("KEYS", `*${key}`)).split("\n").filter((name) => !name.includes("~")));
}

describe("a client", { concurrency: 4 }, () => {
  test("takes one server as a text, a URL or an endpoint", async () => {
    const url = `${(await redis()).url}?init=test`;
    await exclude(client(url), client(new URL(url)));
    await exclude(client([url]), new Everlock({ ...QUIET, endpoint: ` ${url}\n` }));
  });

  test("takes several servers as an array, or with commas", async () => {
    const servers = await nodes(3);
    const urls = servers.map(({ url }) => url);
    await exclude(client(urls), client(urls.join()));
    await servers[0].kill();
    await exclude(client(urls.join(", ")), client([urls[0], `${urls[1]},${urls[2]}`]));
  });

  test("finds the primary through the Sentinels", async () => {
    const [primary, ...addresses] = await Promise.all([redis(), freeAddress(), freeAddress()]);
    const sentinels = await Promise.all(addresses.map((address) => {
      const file = join(folder(), "sentinel.conf");
      writeFileSync(file, `sentinel monitor locks ${primary.host} ${primary.port} 2\nsentinel announce-ip ${address.host}\n`);
      return redisAt(address, ["--sentinel"], file);
    }));
    const url = `redis+sentinel://${sentinels.map(({ address }) => address)}/locks?init=test`;
    const everlock = client(url);
    await exclude(everlock, client(url));
    assert.deepEqual(await keysOf(everlock, primary, "report"), ["Evermind:anonymous:report"]);
  });

  test("uses all shards of a Redis Cluster", async () => {
    const options = (await run(fileURLToPath(new URL("../../../scripts/bus-options", import.meta.url)))).match(/\S+/g) ?? [];
    const shards = await Promise.all([[0, 5_000], [5_001, 10_000], [10_001, 16_383]].map(async (slots) => {
      const address = await freeAddress();
      const { port: bus } = await freeAddress(address.host);
      const server = await redisAt(address, ["--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-announce-ip", address.host, ...options]);
      await server.command("CLUSTER", "ADDSLOTSRANGE", ...slots);
      return Object.assign(server, { bus });
    }));
    await Promise.all(shards.map((shard, index) => {
      const { host, port, bus } = shards[(index + 1) % shards.length];
      return shard.command("CLUSTER", "MEET", host, port, bus);
    }));
    await Promise.all(shards.map((shard) => eventually("the shards have met", async () => (await shard.command("CLUSTER", "INFO")).includes("cluster_state:ok"))));
    const url = `redis+cluster://${shards[0].address},${shards[1].address}`;
    await run(EVERLOCK, "cluster", "init", "--new", "--wait=1m", `--node=${url}`);
    const [one, other] = [client(url), client(`redis+cluster://${shards[2].address}`)];
    await exclude(one, other);
    await Promise.all(Array.from({ length: 30 }, (_, number) => one.acquire({ key: `spread-${number}`, lease: LONG, wait: SOON })));
    for (const keys of await Promise.all(shards.map((shard) => shard.command("KEYS", "*spread-*")))) {
      assert.notEqual(keys, "");
    }
  });

  test("checks the server's certificate, and shows its own", async () => {
    const address = await freeAddress();
    const [{ port }, ofServer, ofClient] = await Promise.all([freeAddress(address.host), certificate(address.host), certificate(address.host)]);
    const files = ["--tls-cert-file", ofServer.certFile, "--tls-key-file", ofServer.keyFile, "--tls-ca-cert-file", ofClient.certFile];
    const server = await redisAt(address, ["--tls-port", port, ...files]);
    const url = `rediss://${address.host}:${port}?init=test`;
    await exclude(client(url, { caFile: ofServer.certFile, ...ofClient }), client(`${server.url}?init=test`));
    await assert.rejects(isFree(client(url, { caFile: ofClient.certFile, ...ofClient }), "job"), /certificate/);
    await assert.rejects(isFree(client(url, { caFile: ofServer.certFile }), "job"), /certificate/);
    await server.command("CONFIG", "SET", "tls-auth-clients", "no");
    assert.ok(await isFree(client(url, { caFile: ofServer.certFile }), "job", SOON));
  });

  test("reads its password from the URL or a file, also after the working directory has changed", async () => {
    const password = "a,b@c";
    const [server, home] = [await redis("--requirepass", password), folder()];
    writeFileSync(join(home, "password"), `${password}\n`);
    const inUrl = client(`redis://:${encodeURIComponent(password)}@${server.address}?init=test`);
    await exclude(inUrl, client(`${server.url}?init=test`, { passwordFile: join(home, "password") }));
    await new Program(source(`${server.url}?init=test`, `
      process.chdir(${JSON.stringify(home)});
      const everlock = client();
      process.chdir("..");
      await everlock.withLock({ key: "job" }, () => {});
    `, { passwordFile: "password" })).ends();
  });

  test("connects to a Unix socket", async () => {
    const socket = join(folder(), "redis.sock");
    const server = await redis("--unixsocket", socket);
    await exclude(client(`redis+unix://${socket}?init=test`), client(`${server.url}?init=test`));
  });

  test("shares the locks of an API key that has its identity and global prefix", async () => {
    const [[server], secret] = [await nodes(1), join(folder(), "secret")];
    writeFileSync(secret, "0123456789abcdef".repeat(4));
    const signing = `--api-key-secret-file=${secret}`;
    const { apiKey } = JSON.parse(await run(EVERLOCK, "keys", "issue", "--json", "--identity=shop", signing));
    const { url } = await proxy(`--node=${server.url}`, "--node-timeout=10s", "--auth=keys", signing, "--global-prefix=App");
    const http = new HttpClient({ endpoint: url, apiKey, prefix: "eu", timeoutMs: SOON });
    const options = { globalPrefix: "App", prefix: "eu" };
    await exclude(http, client(server.url, { ...options, identity: "shop", apiKey }));
    await exclude(http, client(`${server.url}?identity=shop`, { ...options, apiKey }));
    await http.withLock({ key: "job" }, async () => {
      assert.ok(await isFree(client(server.url, { ...options, identity: "other" }), "job"));
      assert.ok(await isFree(client(server.url, { identity: "shop", prefix: "eu" }), "job"));
    });
    assert.deepEqual(await keysOf(client(server.url, { globalPrefix: "", apiKey }), server, "bare"), ["bare"]);
    await eventually("the proxy has left its sign", async () => (await server.command("EXISTS", "App~keys-required")) === "1");
    const warnings = [];
    const refused = client(server.url, { ...options, onWarning: (text) => warnings.push(text) });
    await assert.rejects(isFree(refused, "job"), { name: "ConfigurationError", message: /requires API keys.*identity: "ID"/ });
    await eventually("the client has warned", () => warnings.some((text) => text.includes("API keys")));
    assert.match(warnings.join("\n"), /^Redis at \S+ can't be used: a proxy on these servers requires API keys/m);
    assert.doesNotMatch(warnings.join("\n"), /is down/);
  });

  test("shares locks in memory with the other clients of its thread and identity", async () => {
    await exclude(client("memory://"), client("memory://"));
    await client("memory://").withLock({ key: "job" }, async () => {
      assert.ok(await isFree(client("memory://", { identity: "other" }), "job"));
      assert.equal(await isFree(client("memory://", { identity: "anonymous", globalPrefix: "Evermind" }), "job"), false);
    });
  });

  test("follows the variables in fromEnv", async () => {
    const server = await redis();
    const url = `${server.url}?init=test`;
    const keys = (key, environment, options) => keysOf(Everlock.fromEnv({ ...QUIET, ...options }, environment), server, key);
    assert.deepEqual(await keys("one", { EVERLOCK_NODES: url, EVERLOCK_ENDPOINT: "http://127.0.0.1:1", EVERLOCK_PREFIX: "eu" }), ["Evermind:anonymous:eu:one"]);
    assert.deepEqual(await keys("two", { EVERLOCK_ENDPOINT: url, EVERLOCK_API_KEY: "s3cret" }, { identity: "shop" }), ["Evermind:shop:two"]);
    assert.throws(() => Everlock.fromEnv({}, {}), { name: "ConfigurationError", message: /EVERLOCK_NODES is not set/ });
    assert.throws(() => Everlock.fromEnv({}, { EVERLOCK_NODES: url, EVERLOCK_API_KEY: "s3cret" }), { name: "ConfigurationError", message: /identity: "ID"/ });
  });

  // A worker has its own `process.env`, which the library does not see.
  for (const [thread, place] of Object.entries({ "the main thread": (file) => file, "a worker": inWorker })) {
    test(`needs an explicit choice if a variable names other locks, in ${thread}`, async () => {
      await new Program(place(source(`${(await redis()).url}?init=test`, `
        const cases = [
          ["EVERLOCK_API_KEY", "s3cret", { identity: "shop" }, /API.KEY.*identity: "ID"/i],
          ["EVERMIND_API_KEY", "s3cret", { identity: "anonymous" }, /API.KEY.*identity: "ID"/i],
          ["EVERLOCK_GLOBAL_PREFIX", "App", { globalPrefix: "App" }, /EVERLOCK_GLOBAL_PREFIX.*globalPrefix: "App"/],
          ["EVERLOCK_PREFIX", "eu", { prefix: "eu" }, /EVERLOCK_PREFIX.*prefix: /],
        ];
        for (const [name, value, choice, message] of cases) {
          process.env[name] = value;
          assert.throws(client, (error) => error.name === "ConfigurationError" && message.test(error.message) && !error.message.includes("s3cret"), name);
          await new Everlock(urls, choice).withLock({ key: "job", wait: Infinity }, () => {});
          await new Everlock("memory://").withLock({ key: "job" }, () => {});
          delete process.env[name];
        }
      `))).ends();
    });
  }
});
