// Scripts with a client, in processes of their own, and what the tests ask about their locks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { ContendedError, Everlock } from "../dist/node/js/index.js";
import { SOON, folder, start } from "./servers.mjs";

export const PACKAGE = fileURLToPath(new URL("../dist/node/js/index.js", import.meta.url));

/** It outlasts each test, so only a release frees such a lock. */
export const LONG = 300_000;

/** The options of a client on a busy machine. */
export const QUIET = { nodeTimeoutMs: 10_000, onWarning() {} };

export function client(urls, options = {}) {
  return new Everlock(urls, { ...QUIET, ...options });
}

/** Blocks the event loop. */
export function block(time) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, time);
}

/** Whether a rival is granted this lock within this wait. */
export async function isFree(rival, key, wait = 0) {
  try {
    return await rival.withLock({ key, wait }, () => true);
  } catch (error) {
    if (error instanceof ContendedError) {
      return false;
    }
    throw error;
  }
}

/** Writes a module with this code, which has the names below. `say` also works in a worker whose process is blocked. */
export function source(urls, code, options = {}) {
  const file = join(folder(), "script.mjs");
  writeFileSync(file, `
    import assert from "node:assert/strict";
    import { execFileSync } from "node:child_process";
    import { once } from "node:events";
    import { readSync, writeSync } from "node:fs";
    import { setTimeout as sleep } from "node:timers/promises";
    import { parentPort, workerData } from "node:worker_threads";
    import { Everlock } from ${JSON.stringify(PACKAGE)};
    const urls = ${JSON.stringify(urls)}, lease = ${LONG};
    const client = () => new Everlock(urls, { nodeTimeoutMs: ${QUIET.nodeTimeoutMs}, onWarning() {}, ...${JSON.stringify(options)} });
    const say = (line) => writeSync(1, line + "\\n");
    const blockUntilTold = () => readSync(0, Buffer.alloc(1));
    ${block}
    ${code}
  `);
  return file;
}

/** Writes a module that runs this file in a `worker`, and then this code. It does not load the addon itself. */
export function inWorker(file, code = "") {
  const main = join(folder(), "main.mjs");
  writeFileSync(main, `
    import assert from "node:assert/strict";
    import { once } from "node:events";
    import { readSync, writeSync } from "node:fs";
    import { Worker } from "node:worker_threads";
    const file = ${JSON.stringify(file)}, worker = new Worker(file);
    ${code}
  `);
  return main;
}

/** A process that runs a module. It is killed if it takes too long. */
export class Program {
  #process;
  #lines;
  #closed;
  errors = "";

  constructor(file, ...flags) {
    this.#process = start(process.execPath, [...flags, file], { stdio: "pipe", timeout: 2 * SOON, killSignal: "SIGKILL" });
    this.#lines = createInterface(this.#process.stdout)[Symbol.asyncIterator]();
    this.#closed = once(this.#process, "close");
    this.#process.stderr.on("data", (text) => (this.errors += text));
    // `ends` tells why it has stopped reading.
    this.#process.stdin.on("error", () => {});
  }

  async line() {
    const { value } = await this.#lines.next();
    if (value === undefined) {
      assert.fail(`the script has ended with ${await this.#closed}: ${this.errors}`);
    }
    return value;
  }

  async says(line) {
    assert.equal(await this.line(), line);
  }

  /** Ends one `blockUntilTold`. */
  tell() {
    this.#process.stdin.write("\n");
  }

  async ends(status = 0) {
    assert.deepEqual(await this.#closed, [status, null], this.errors);
  }
}
