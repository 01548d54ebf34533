// Calls the examples for TypeScript that are functions.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock, type Lock, LockLostError } from "@everlock/client";
import { Redis } from "ioredis";
import Redlock from "redlock";
import { withBothLocks } from "./both.js";

// block leader-election/3

const everlock = new Everlock({ endpoint: "http://127.0.0.1:8080" });
const redis = new Redis("redis://127.0.0.1:6379");

await withBothLocks(new Redlock([redis]), everlock, "both", async () => {
  assert.equal(await redis.exists("both"), 1);
  assert.ok((await everlock.status({ key: "both" })).locked);
});
redis.disconnect();

const end = new Error("the end of the test");
const step = async (lock: Lock): Promise<void> => {
  console.log(`leading with token ${lock.fencingToken}`);
  throw end;
};
await assert.rejects(lead(everlock, step), end);
