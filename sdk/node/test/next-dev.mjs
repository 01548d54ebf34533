// Edits a module with a client a hundred times while `next dev` runs, and counts what the old clients leave behind.
// scripts/check-frameworks runs it in the application's folder.
//
//   node next-dev.mjs FREE_PORT REDIS_PORT

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { eventually, run, start } from "./servers.mjs";

const RELOADS = 100;
const [port, redisPort] = process.argv.slice(2);

/** Writes this edition of the route, and returns its number of listeners once the server runs it. */
async function reload(edition) {
  writeFileSync("app/reloaded/route.js", `
    import { Everlock } from "@everlock/node";
    const everlock = Everlock.fromEnv();
    export async function GET() {
      await everlock.withLock({ key: "reloaded", wait: 60_000 }, () => {});
      return Response.json({ edition: ${edition}, listeners: process.listenerCount("exit") });
    }
  `);
  return (await eventually(`edition ${edition} runs`, async () => {
    const state = await fetch(`http://127.0.0.1:${port}/reloaded`).then((response) => response.json()).catch(() => undefined);
    return state?.edition === edition && state;
  }, Date.now() + 300_000)).listeners;
}

async function connections() {
  return (await run("redis-cli", "-p", redisPort, "CLIENT", "LIST")).trim().split("\n").length - 1;
}

mkdirSync("app/reloaded");
const next = createRequire(`${process.cwd()}/`).resolve("next/dist/bin/next");
const server = start(process.execPath, [next, "dev", "--hostname=127.0.0.1", `--port=${port}`]);
try {
  const [listeners, connected] = [await reload(0), await connections()];
  const editions = Array.from({ length: RELOADS }, (_, index) => index + 1);
  const last = await editions.reduce((earlier, edition) => earlier.then(() => reload(edition)), Promise.resolve());
  // The package spares the first client that it has connected, so that one stays beside the latest.
  await eventually("the old connections are closed", async () => (await connections()) <= connected + 1);
  console.log(`next dev, after ${RELOADS} reloads: ${last - listeners} more listeners, and ${await connections() - connected} more connections`);
  assert.equal(last, listeners);
} finally {
  // It ends its own child only after this signal.
  server.kill("SIGTERM");
  await once(server, "exit");
  rmSync("app/reloaded", { recursive: true });
}
