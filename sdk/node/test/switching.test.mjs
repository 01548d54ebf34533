// The sections for Node.js in docs/guides/switching.md. Their tests mostly wait, so all run at once.

import { after, describe } from "node:test";
import { disconnect } from "./recipes/deployments.mjs";
import { testNodeRedlock } from "./recipes/node-redlock.mjs";
import { testRedisSemaphore } from "./recipes/redis-semaphore.mjs";

describe("the page on other libraries", { concurrency: true, timeout: 180_000 }, () => {
  after(disconnect);
  describe("on node-redlock", testNodeRedlock);
  describe("on redis-semaphore", testRedisSemaphore);
});
