// What the tests of docs/guides/switching.md share: servers for both libraries, and the page's code.

import { execFile } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { test as nodeTest } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { SOON, nodes } from "../servers.mjs";
import { addon, compile, guide, load } from "./pages.mjs";

const { Redis } = load("ioredis");

export const MINUTE = 60_000;
/** The time of a lock that is meant to expire, and that of a lock that is not, which is the default maximum lease. */
export const [SHORT, LONG] = [2_000, 5 * MINUTE];

export const page = guide("switching");

const connections = [];

async function deploy(count, ...flags) {
  const servers = await nodes(count, ...flags);
  const urls = servers.map(({ url }) => url);
  const connect = (options) => urls.map((url) => {
    const client = new Redis(url, { maxRetriesPerRequest: 0, ...options }).on("error", () => {});
    connections.push(client);
    return client;
  });
  const native = (options) => new addon.Everlock(urls, { nodeTimeoutMs: 10_000, onWarning() {}, ...options });
  return { servers, urls, clients: connect(), connect, native, everlock: native(), plain: native({ globalPrefix: "" }) };
}

const [copy, ...all] = await Promise.all([compile(page), deploy(1), deploy(3), deploy(1, "--max-lease=30s")]);

/** One server, three of which the first is down, and the one of the examples. `plain` has no global prefix. */
export const [shared, three, printed] = all;
await three.servers[0].kill();

export { deploy };

export function disconnect() {
  connections.forEach((client) => client.disconnect());
}

const examples = copy({ "127.0.0.1:6379": printed.servers[0].address, 'globalPrefix: ""': 'globalPrefix: "", nodeTimeoutMs: 10_000' });

export function importExample(name) {
  return import(pathToFileURL(join(examples, name)).href);
}

/** Runs Node.js in the folder of the examples, and returns all of its output. */
export async function node(...args) {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { cwd: examples, env: {}, timeout: SOON });
  return stdout + stderr;
}

let stalls = 0;
let lastTick = performance.now();
function countStalls() {
  const now = performance.now();
  stalls += Number(now - lastTick > SHORT / 4);
  lastTick = now;
  return stalls;
}
setInterval(countStalls, 50).unref();

let lastStart = Promise.resolve();
let keys = 0;

/**
 * A test that gets a new name for its lock. Tests begin one by one, since all at once would block the event loop.
 * The other libraries lose their locks if the machine stalls this process. Only then is a failed test repeated,
 * if it takes that name.
 */
export function test(name, play) {
  void nodeTest(name, async (context) => {
    await (lastStart = lastStart.then(() => sleep(5)));
    const attempt = async (repeats) => {
      const before = countStalls();
      try {
        await play(`lock ${++keys}`);
      } catch (error) {
        if (repeats === 0 || countStalls() === before) {
          throw error;
        }
        context.diagnostic(`repeated after a stall: ${error}`);
        await attempt(repeats - 1);
      }
    };
    await attempt(play.length === 0 ? 0 : 3);
  });
}

export async function aborted(signal) {
  if (!signal.aborted) {
    await once(signal, "abort", { signal: AbortSignal.timeout(SOON) });
  }
}
