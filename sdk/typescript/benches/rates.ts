// Compares locks per second with node-redlock, on one server and on three.
//
//   cargo build --release -p everlock-proxy && npm run bench [-- PROGRAM]
//
// The clients take turns in each round, and each task has its own name. Both run a routine under a renewed lock.

/* oxlint-disable no-await-in-loop -- Turns must not overlap. */

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { Everlock } from "@everlock/client";
import { proxyOver } from "../test/servers.js";

const ROUNDS = 15;
const TURN_MS = 300;
const WARM_UP_MS = 2_000;
const LEASE = 10_000;

// Takes a lock, and releases it.
type Pass = (key: string) => Promise<void>;

interface Connection {
  disconnect(): void;
}

interface Peer {
  using(keys: string[], lease: number, routine: () => Promise<void>): Promise<void>;
}

// The peer is not installed where this file is only checked.
const load = createRequire(new URL("../../benches/peer/", import.meta.url));
const { Redis } = load("ioredis") as { Redis: new (url: string) => Connection };
const { default: Redlock } = load("redlock") as { default: new (servers: Connection[]) => Peer };

async function routine(): Promise<void> {}

async function rate(pass: Pass, tasks: number, durationMs: number): Promise<number> {
  const start = performance.now();
  let locks = 0;
  await Promise.all(Array.from({ length: tasks }, async (_, task) => {
    while (performance.now() < start + durationMs) {
      await pass(`name${task}`);
      locks += 1;
    }
  }));
  return (locks * 1_000) / (performance.now() - start);
}

// The median and the range.
function summary(values: number[], digits: number): string {
  const sorted = values.toSorted((one, other) => one - other).map((value) => value.toFixed(digits));
  return `${sorted[Math.floor(sorted.length / 2)]} (${sorted[0]} to ${sorted.at(-1)})`;
}

async function compare(clients: Readonly<Record<string, Pass>>, tasks: number): Promise<void> {
  const rounds = Array.from({ length: ROUNDS }, () => new Map<string, number>());
  const turns = Object.entries(clients);
  for (const [, pass] of turns) {
    await rate(pass, tasks, WARM_UP_MS);
  }
  for (const round of rounds) {
    for (const [name, pass] of turns) {
      round.set(name, await rate(pass, tasks, TURN_MS));
    }
    // A client leaves garbage to the next one, so the order changes.
    turns.reverse();
  }
  for (const name of Object.keys(clients)) {
    const ratio = (other: string): string => summary(rounds.map((round) => round.get(name)! / round.get(other)!), 2);
    const own = summary(rounds.map((round) => round.get(name)!), 0);
    console.log(`  ${name}: ${own} locks/s, ${ratio("fetch")} times fetch, ${ratio("node-redlock")} times node-redlock`);
  }
}

async function measure(servers: number, program: string): Promise<void> {
  const proxy = await proxyOver(servers, program);
  const connections = proxy.nodes.map((url) => new Redis(url));
  const peer = new Redlock(connections);
  const withFetch = new Everlock({ endpoint: proxy.url });
  const withNodeHttp = new Everlock({ endpoint: proxy.url, nodeHttp: true });
  const clients: Record<string, Pass> = {
    fetch: (key) => withFetch.withLock({ key, lease: LEASE }, routine),
    nodeHttp: (key) => withNodeHttp.withLock({ key, lease: LEASE }, routine),
    "node-redlock": (key) => peer.using([key], LEASE, routine),
  };
  for (const tasks of [64, 1]) {
    console.log(`servers: ${servers}, tasks: ${tasks}`);
    await compare(clients, tasks);
  }
  assert.deepEqual((await withFetch.list()).locks, [], "locks are left");
  connections.forEach((connection) => connection.disconnect());
  await proxy.stop();
}

for (const servers of [1, 3]) {
  await measure(servers, process.argv[2] ?? `${process.env["CARGO_TARGET_DIR"] ?? "../../target"}/release/everlock`);
}
