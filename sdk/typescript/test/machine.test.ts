// Random calls of a held lock, with aborts and with requests and responses that are lost or late.
// The addon gets the calls without these faults.
//
// EVERLOCK_SEEDS sets the number of runs, and EVERLOCK_SEED the first one.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { EverlockError, type Fetch, type Lock } from "@everlock/client";
import { Everlock, anyServer, endpointOf, isHttp } from "./client.js";
import type { Server } from "./servers.js";

const SEEDS = Number(process.env["EVERLOCK_SEEDS"] ?? (isHttp ? 60 : 10));
const FIRST_SEED = Number(process.env["EVERLOCK_SEED"] ?? 1);
const CALLS = 8;
// No lease ends during a run, so only a release frees the lock.
const LEASE = 240_000;

const FATES = ["pass", "pass", "pass", "pass", "drop", "lose", "delay", "abort before", "abort after"] as const;
type Fate = (typeof FATES)[number];

let server: Server;
before(async () => {
  server = await anyServer();
});
after(() => server.stop());

// Calls an action for each item, one after the other.
function inTurn<T>(items: readonly T[], action: (item: T) => Promise<unknown>): Promise<unknown> {
  return items.reduce<Promise<unknown>>((earlier, item) => earlier.then(() => action(item)), Promise.resolve());
}

class Run {
  readonly history: string[] = [];
  readonly #key: string;
  readonly #rival = new Everlock({ endpoint: endpointOf(server) });
  readonly #delayed: (() => Promise<unknown>)[] = [];
  #state: number;
  #hasFaults = false;
  #nextFate: Fate | undefined;
  #call = new AbortController();
  #otherReader: Lock | undefined;
  conversions = 0;

  constructor(seed: number) {
    this.#key = `run-${seed}`;
    this.#state = Math.imul(seed, 0x9e_37_79_b9) | 1;
  }

  async run(): Promise<void> {
    const everlock = new Everlock({ endpoint: endpointOf(server), fetch: this.#fetch, retry: { attempts: 1, baseDelayMs: 0 } });
    // Late requests of the first acquisition meet the second, which needs steps.
    await this.#hold(everlock, true);
    await this.#hold(everlock, false);
  }

  async #hold(everlock: Everlock, hasSuccessor: boolean): Promise<void> {
    const options = { key: this.#key, uuid: "owner", lease: LEASE, upgradable: this.#pick([true, true, false]) };
    let lock = await everlock.lock(options);
    const first = lock;
    this.#hasFaults = true;
    await inTurn(Array.from({ length: CALLS }), async () => {
      lock = await this.#step(lock);
      await this.#checkExclusion(lock);
    });
    // A failed downgrade has released the lock, perhaps without success.
    const wasHeld = lock.isHeld;
    this.#hasFaults = false;
    await this.#otherReader?.release();
    this.#otherReader = undefined;
    if (hasSuccessor) {
      // The first request of the release is late.
      this.#nextFate = "delay";
    }
    this.history.push("dispose");
    await lock[Symbol.asyncDispose]();
    await everlock.settled();
    const length = this.history.length;
    assert.ok(!lock.isHeld);
    this.#nextFate = undefined;
    await inTurn(hasSuccessor ? [] : this.#delayed, (deliver) => deliver());
    if (wasHeld) {
      assert.equal(first.signal.aborted, false, "the lock was never lost");
    } else {
      const kinds = [false, true].map((shared) => ({ key: this.#key, uuid: "owner", shared, softFail: true }));
      await inTurn(kinds, (kind) => this.#rival.release(kind));
    }
    assert.ok(await this.#isGranted(false), "the lock is free");
    assert.equal(this.history.length, length, "no request follows the release");
  }

  // Returns the lock that the program has afterwards.
  async #step(lock: Lock): Promise<Lock> {
    const isReader = lock.permit !== undefined;
    const action = this.#pick([isReader ? "upgrade" : "downgrade", "upgrade", "extend", "deliver", "other reader"]);
    this.history.push(action);
    this.#call = new AbortController();
    const { signal } = this.#call;
    const wasHeld = lock.isHeld;
    try {
      if (action === "upgrade" || action === "downgrade") {
        const converted = await (action === "upgrade" ? lock.upgrade({ wait: 0, signal }) : lock.downgrade());
        assert.ok(converted.isHeld && !lock.isHeld && converted.fencingToken > lock.fencingToken);
        this.conversions += 1;
        return converted;
      }
      await (action === "extend" ? lock.extend(LEASE, { signal }) : this.#disturb(action));
    } catch (error) {
      if (!(error instanceof EverlockError || error === signal.reason)) {
        throw error;
      }
      this.history.push(`  failed: ${String(error)}`);
    }
    assert.equal(lock.isHeld, wasHeld && action !== "downgrade", "only a downgrade ends the lock by failing");
    return lock;
  }

  async #disturb(action: string): Promise<void> {
    if (action === "deliver") {
      await this.#delayed.splice(this.#pick([0, -1]), 1)[0]?.();
    } else if (this.#otherReader === undefined) {
      this.#otherReader = await this.#rival.lock({ key: this.#key, shared: true, wait: 0, lease: LEASE });
    } else {
      await this.#otherReader.release();
      this.#otherReader = undefined;
    }
  }

  async #checkExclusion(lock: Lock): Promise<void> {
    if (lock.isHeld) {
      assert.equal(await this.#isGranted(false), false, "a writer gets the lock beside its holder");
    }
    if (lock.isHeld && lock.permit === undefined) {
      assert.equal(this.#otherReader, undefined, "the writer has the lock beside a reader");
      assert.equal(await this.#isGranted(true), false, "a reader gets the lock beside the writer");
    }
  }

  async #isGranted(shared: boolean): Promise<boolean> {
    const response = await this.#rival.acquire({ key: this.#key, shared, wait: 0, softFail: true });
    return response.acquired && (await this.#rival.release(response.config)).released;
  }

  readonly #fetch: Fetch = async (url, init) => {
    const fate: Fate = this.#nextFate ?? (this.#hasFaults ? this.#pick(FATES) : "pass");
    this.#nextFate = undefined;
    this.history.push(`  ${fate}: ${url.slice(url.lastIndexOf("/"))} ${String(init.body)}`);
    const deliver = async (): Promise<Response> => {
      const response = await fetch(url, { ...init, signal: null });
      const text = await response.text();
      return new Response(text, { status: response.status });
    };
    if (fate === "pass") {
      return deliver();
    }
    if (fate === "lose" || fate === "abort after") {
      await deliver();
    } else if (fate !== "drop") {
      this.#delayed.push(deliver);
    }
    if (fate.startsWith("abort")) {
      this.#call.abort();
    }
    throw new TypeError("the connection was reset");
  };

  // Draws with a xorshift generator.
  #pick<T>(items: readonly T[]): T {
    this.#state ^= this.#state << 13;
    this.#state ^= this.#state >>> 17;
    this.#state ^= this.#state << 5;
    return items[(this.#state >>> 8) % items.length]!;
  }
}

test("a lock excludes others while it is held, is never lost, and is free after its release", async () => {
  let conversions = 0;
  await inTurn(Array.from({ length: SEEDS }, (_, index) => FIRST_SEED + index), async (seed) => {
    const run = new Run(seed);
    await run.run().catch((cause: unknown) => {
      throw new Error(`EVERLOCK_SEED=${seed}: ${String(cause)}\n${run.history.join("\n")}`, { cause });
    });
    conversions += run.conversions;
  });
  assert.ok(conversions >= Math.floor(SEEDS / 2), `only ${conversions} conversions succeeded`);
});
