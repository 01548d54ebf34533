// Bad URLs and options. Each error has the cause and the remedy, and shows no password.

import assert from "node:assert/strict";
import { truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { Everlock as HttpClient } from "../../typescript/dist/esm/index.js";
import { ConfigurationError, Everlock } from "../dist/node/js/index.js";
import { client } from "./programs.mjs";
import { SOON, certificate, eventually, folder, freeAddress, nodes, redis, redisAt } from "./servers.mjs";

const [guarded, empty] = await Promise.all([redis("--requirepass", "right"), redis()]);
const { address, host, port } = guarded;
const url = `redis://:s3cret@${address}`;
const tls = `rediss://:s3cret@${address}`;
const secureAt = await freeAddress();
const [own, foreign, { port: tlsPort }] = await Promise.all([certificate(secureAt.host), certificate(secureAt.host), freeAddress(secureAt.host)]);
await redisAt(secureAt, ["--tls-port", tlsPort, "--tls-cert-file", own.certFile, "--tls-key-file", own.keyFile, "--tls-ca-cert-file", own.certFile]);
const secure = `${secureAt.host}:${tlsPort}`;
const [junk, missing] = [join(folder(), "junk"), join(folder(), "missing")];
writeFileSync(junk, "s3cret");
const large = join(folder(), "large");
writeFileSync(large, "");
truncateSync(large, 16 * 2 ** 20 + 1);

function saying(message) {
  return (error) => {
    assert.ok(error instanceof ConfigurationError, error);
    assert.match(error.message, message);
    assert.doesNotMatch(inspect(error, { depth: null }), /cret/);
    return true;
  };
}

/** The message, and the arguments of the constructor. */
const MISTAKES = {
  "no argument": [/is undefined: it takes a string such as redis:/],
  "null": [/is null: it takes a string/, null],
  "an empty text": [/not the URL of a Redis server: it takes redis:/, ""],
  "an empty array": [/has no URL.* such as redis:/, []],
  "a number": [/it takes a string/, port],
  "a port and a host": [/second argument takes the options/, port, host],
  "the options of a Redis client": [/it takes a string such as redis:.*opens its own connections/, { host, port, password: "s3cret" }],
  "an array of Redis clients": [/opens its own connections/, [{ options: { password: "s3cret" } }]],
  "two URLs as arguments": [/pass several URLs as an array/, url, empty.url],
  "further URLs in the second argument": [/pass several URLs as an array/, url, [empty.url]],
  "a URL object as the second argument": [/pass several URLs as an array/, url, new URL(empty.url)],
  "options in both arguments": [/all options into one object/, { endpoint: url }, { identity: "shop" }],
  "an endpoint beside the URL": [/both a URL and the option endpoint/, url, { endpoint: empty.url }],
  "no scheme": [/write redis:\/\/HOST:PORT/, address],
  "a connection string of .NET": [/write rediss:\/\/:PASSWORD@HOST:PORT/, `${address},password=s3cret,ssl=True`],
  "the URL of a proxy": [/use @everlock\/client/, `http://:s3cret@${address}`],
  "another scheme": [/it takes redis:/, `mysql://root:s3cret@${address}`],
  "a slash in the password": [/percent-encoded/, `redis://:s3/cret@${address}`],
  "a port that is too high": [/it takes redis:/, `redis://:s3cret@${host}:99999`],
  "an unknown parameter": [/bad: .* not known: it takes \?prefix=/, `${url}?bad=1`],
  "a time without a unit": [/write init=30s/, `${url}?init=30`],
  "quotes": [/in quotes: remove them/, `"${url}"`],
  "half a character": [/not valid Unicode/, `${url}\uD800`],
  "one server twice": [/the same server as node 1/, [url, url]],
  "Sentinels without a name": [/it takes redis\+sentinel:.*NAME/, `redis+sentinel://:s3cret@${address}`],
  "memory with a host": [/exactly memory:\/\//, "memory://x"],
  "memory beside a server": [/exactly memory:\/\//, ["memory://", url]],
  "a node timeout of 0": [/nodeTimeoutMs is 0: it takes 1 to 30000/, url, { nodeTimeoutMs: 0 }],
  "a huge node timeout": [/nodeTimeoutMs is \d+: it takes 1 to 30000/, url, { nodeTimeoutMs: Number.MAX_SAFE_INTEGER }],
  "a text as a time": [/nodeTimeoutMs is a string: it takes a whole number/, url, { nodeTimeoutMs: "5s" }],
  "a negative patience": [/patienceMs is -1: it takes a whole number/, url, { patienceMs: -1 }],
  "a number as the identity": [/identity is 5: it takes a string/, url, { identity: 5 }],
  "an empty identity": [/identity is "": it takes 1 to 64/, url, { identity: "" }],
  "a colon in the identity": [/identity is "a:b": it takes 1 to 64/, "memory://", { identity: "a:b" }],
  "two identities": [/two identities.*remove/, `${url}?identity=shop`, { identity: "other" }],
  "braces in the global prefix": [/global prefix is "{a}": it takes 1 to 64/, url, { globalPrefix: "{a}" }],
  "the command's word for no global prefix": [/globalPrefix must be ""/, url, { globalPrefix: ":none" }],
  "an API key without an identity": [/API key is set.*identity: "ID"/, url, { apiKey: "s3cret" }],
  "a missing authority": [/caFile can't be read: .*missing/, tls, { caFile: missing }],
  "a huge authority": [/caFile can't be read: .*more than 16 MiB/, tls, { caFile: large }],
  "an authority that is none": [/authority is no certificate in PEM/, tls, { caFile: junk }],
  "the content of a key": [/keyFile takes the path of a file/, tls, { certFile: junk, keyFile: "-----BEGIN\ns3cret" }],
  "a buffer as a path": [/caFile takes the path of a file/, tls, { caFile: Buffer.from("s3cret") }],
  "a certificate without a key": [/both certFile and keyFile/, tls, { certFile: junk }],
  "a password in place of its file": [/password file can't be read/, guarded.url, { passwordFile: "s3cret" }],
  "a password as an option": [/password is not an option.*redis:\/\/USER:PASSWORD@HOST/, guarded.url, { password: "s3cret" }],
  "a database as an option": [/db is not an option.*redis:\/\/HOST:PORT\/DB/, url, { db: 2 }],
  "TLS as an option": [/tls is not an option.*rediss:/, url, { tls: {} }],
  "a listener that is none": [/onWarning is a string: it takes a function/, url, { onWarning: "log" }],
};

for (const [mistake, [message, ...given]] of Object.entries(MISTAKES)) {
  test(`the constructor refuses ${mistake}`, (t) => {
    const warn = t.mock.method(console, "warn");
    assert.throws(() => new Everlock(...given), saying(message));
    assert.equal(warn.mock.callCount(), 0);
  });
}

const WRONG_SERVERS = {
  "a wrong password": [/WRONGPASS.*check the user and the password/, `${url}?init=30s`],
  "no password": [/NOAUTH.*check the user and the password/, `${guarded.url}?init=30s`],
  "a wrong password for a Redis Cluster": [/WRONGPASS.*check the user and the password/, `redis+cluster://:s3cret@${address}`],
  "a wrong database": [/DB index is out of range/, `${empty.url}/99?init=30s`],
  "a wrong authority": [/invalid peer certificate/, `rediss://${secure}?init=30s`, { caFile: foreign.certFile, ...own }],
  "a wrong authority for a Redis Cluster": [/invalid peer certificate/, `rediss+cluster://${secure}`, { caFile: foreign.certFile, ...own }],
  "a wrong authority for a Sentinel": [/invalid peer certificate/, `rediss+sentinel://${secure}/locks`, { caFile: foreign.certFile, ...own }],
  "a server without TLS": [/answers without TLS/, `rediss://${empty.address}?init=30s`],
  "an empty server": [/not initialised.*add `\?init=30s`/, empty.url],
  "a Sentinel that is none": [/it is no Sentinel.*use redis:/, `redis+sentinel://:s3cret@${empty.address}/locks`],
};

for (const [mistake, [message, urls, options]] of Object.entries(WRONG_SERVERS)) {
  test(`${mistake} ends a wait without a limit`, async () => {
    const warnings = [];
    const everlock = client(urls, { ...options, onWarning: (text) => warnings.push(text) });
    await assert.rejects(everlock.lock({ key: "job", wait: Infinity, signal: AbortSignal.timeout(SOON) }), saying(message));
    await assert.rejects(everlock.status({ key: "job" }), saying(message));
    assert.doesNotMatch(warnings.join(), /cret/);
  });
}

async function changePassword(server) {
  await server.command("CONFIG", "SET", "requirepass", "new");
  await server.command("-a", "new", "CLIENT", "KILL", "TYPE", "normal");
}

test("a password that changes is a mistake only if it leaves no quorum", async () => {
  const servers = await nodes(3);
  const everlock = client(servers.map((server) => server.url));
  const failure = () => everlock.withLock({ key: "job", wait: 0 }, () => {}).catch((error) => error);
  assert.equal(await failure(), undefined);
  await changePassword(servers[0]);
  await servers[1].kill();
  const outage = await eventually("the login is refused", () => failure().then((error) => /login/.test(error?.message) && error));
  assert.equal(outage.name, "UnavailableError");
  await changePassword(servers[2]);
  await eventually("the error is a mistake", async () => (await failure()) instanceof ConfigurationError);
});

test("the HTTP client names this package for the URL of Redis, and prints no warning", (t) => {
  const warn = t.mock.method(console, "warn");
  for (const given of [url, tls, new URL(url), [url, empty.url], `redis+sentinel://${address}/locks`]) {
    assert.throws(() => new HttpClient(given), saying(/install @everlock\/node/));
    assert.throws(() => new HttpClient({ endpoint: given }), saying(/install @everlock\/node/));
  }
  assert.equal(warn.mock.callCount(), 0);
});
