// Plays the table of scenarios. testing/scenarios/README.md describes its format and its steps.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ContendedError, type Lock, LockLostError, type LockOptions } from "@everlock/client";
import { Everlock, endpointOf, isHttp } from "./client.js";
import { type Cluster, type Server, clusterProxy, proxyBeside } from "./servers.js";

type Request = Pick<LockOptions, "permits" | "take" | "shared" | "exclusive" | "upgradable">;
type Time = "shortLease" | "longLease" | "minHold" | "shortMaxHold" | "longMaxHold" | "shortWait" | "patience";

interface Kind {
  readonly keys: number;
  readonly request: Request;
  readonly admits?: Request;
  readonly refuses: Request;
}

interface Scenario {
  readonly kind: string;
  readonly options: readonly string[];
  readonly conversions: readonly string[];
  readonly ending: string;
  readonly lost: boolean;
  readonly stays: boolean;
  readonly refused?: { readonly message: string };
}

interface Table {
  readonly times: Readonly<Record<Time, number>>;
  readonly kinds: Readonly<Record<string, Kind>>;
  readonly scenarios: readonly Scenario[];
}

const TABLE = new URL("../../../../testing/scenarios/table.json", import.meta.url);
const { times, kinds, scenarios } = JSON.parse(readFileSync(TABLE, "utf8")) as Table;
const NOTE = "a note";
const CAUSES: Readonly<Record<string, RegExp>> = { revoke: /revoked/, loss: /does not exist|another/, overrun: /maxHold/ };
// No node is that slow, even on a busy machine.
const FLAGS = ["--node-timeout", "10s"];

let cluster: Cluster;
let rival: Everlock;
// Each client of the addon has its own connections to all nodes, so the scenarios share one.
let addon: Everlock | undefined;
before(async () => {
  cluster = await clusterProxy(...FLAGS);
  rival = new Everlock({ endpoint: endpointOf(cluster), timeoutMs: times.patience });
  addon = isHttp ? undefined : new Everlock({ endpoint: endpointOf(cluster) });
  await Promise.all([rival.status({ key: "k" }), addon?.status({ key: "k" })]);
});
after(() => cluster.stop());

// One scenario, over HTTP with its own client.
class Play {
  readonly name: string;
  readonly #scenario: Scenario;
  readonly #labels: readonly string[];
  readonly #keys: readonly string[];
  readonly #lastKey: string;
  readonly #abort = new AbortController();
  // The proxy of a scenario that restarts it.
  #ownProxy: Server | undefined;
  // The signal from before the conversions.
  #signal: AbortSignal | undefined;

  constructor(scenario: Scenario) {
    const { kind, options, conversions, ending, refused } = scenario;
    this.#scenario = scenario;
    this.#labels = [kind, ...options, ...conversions, ending, ...(refused === undefined ? [] : ["refused"])];
    this.name = this.#labels.join("-");
    this.#keys = Array.from({ length: kinds[kind]!.keys }, (_, index) => this.name + "+".repeat(index));
    this.#lastKey = this.#keys.at(-1)!;
  }

  async run(): Promise<void> {
    this.#ownProxy = isHttp && this.#has("restart") ? await proxyBeside(cluster, ...FLAGS) : undefined;
    const everlock = addon ?? new Everlock({
      endpoint: endpointOf(cluster),
      // The proxy gets a new port when it restarts, since another process may take the old one.
      fetch: (url, init) => fetch(url.replace(cluster.url, (this.#ownProxy ?? cluster).url), init),
      timeoutMs: times.patience,
    });
    try {
      this.#checkOutcome(await this.#hold(everlock).catch((error: unknown) => error));
      await everlock.settled();
    } finally {
      await this.#ownProxy?.stop();
    }
    if (this.#scenario.stays) {
      const holders = await holdersOf(this.name);
      assert.ok(holders.some(({ remaining }) => remaining! > times.longLease), JSON.stringify(holders));
    } else {
      await rival.acquire({ key: this.name, also: this.#keys.slice(1), wait: times.patience });
    }
  }

  #has(label: string): boolean {
    return this.#labels.includes(label);
  }

  #options(wait: number): LockOptions {
    const maxHold = this.#has("overrun") ? times.shortMaxHold : times.longMaxHold;
    return {
      ...kinds[this.#scenario.kind]!.request,
      key: this.name,
      ...(this.#keys.length > 1 && { also: this.#keys.slice(1) }),
      lease: ["release", "error", "abort"].includes(this.#scenario.ending) ? times.longLease : times.shortLease,
      wait,
      fifo: this.#has("fifo"),
      signal: this.#abort.signal,
      ...(this.#has("minHold") && { minHold: times.minHold }),
      ...(this.#has("maxHold") && { maxHold }),
      ...(this.#has("note") && { note: NOTE }),
    };
  }

  async #hold(everlock: Everlock): Promise<string> {
    const hold = (): Promise<string> => everlock.withLock(this.#options(times.patience), (lock) => this.#work(lock));
    if (this.#has("refused") || !(this.#has("wait") || this.#has("fifo"))) {
      return hold();
    }
    const first = await take(this.#lastKey, {});
    if (this.#has("wait")) {
      await assert.rejects(everlock.lock(this.#options(times.shortWait)), ContendedError);
    }
    const leave = async (): Promise<void> => {
      await (this.#has("fifo") ? untilQueued(this.#lastKey) : undefined);
      await sleep(times.shortWait);
      assert.equal(this.#signal, undefined, "the request waits");
      await first.release();
    };
    return (await Promise.all([hold(), leave()]))[0];
  }

  async #work(lock: Lock): Promise<string> {
    const { signal } = lock;
    this.#signal = signal;
    await this.#check(this.#scenario.kind);
    const kind = await this.#convert(lock, this.#scenario.kind, this.#scenario.conversions);
    switch (this.#scenario.ending) {
      case "error":
        throw new RangeError("the work fails");
      case "abort":
        this.#abort.abort();
        await sleep(times.patience, undefined, { signal: this.#abort.signal });
        break;
      case "revoke":
        await rival.revoke({ key: this.name });
        break;
      case "loss":
        await deleteUntil(this.#lastKey, signal);
        break;
      case "restart":
        await this.#restartProxy();
        await sleep(times.shortLease);
        await this.#check(kind);
        break;
    }
    if (this.#scenario.lost && !signal.aborted) {
      await once(signal, "abort", { signal: AbortSignal.timeout(times.patience) });
    }
    return "done";
  }

  // On a busy machine, a start may take longer than the lease. So the next proxy is ready before the first one stops.
  // The addon has no proxy, so its lock only outlasts its lease.
  async #restartProxy(): Promise<void> {
    if (!isHttp) {
      return;
    }
    const next = await proxyBeside(cluster, ...FLAGS);
    await this.#ownProxy!.stop();
    await sleep(times.shortWait);
    this.#ownProxy = next;
  }

  // Returns the kind of lock after the conversions.
  async #convert(lock: Lock, kind: string, [conversion, ...rest]: readonly string[]): Promise<string> {
    if (conversion === undefined) {
      return kind;
    }
    const [next, nextKind] = conversion === "upgrade" ? [await this.#upgrade(lock), "write"] : [await lock.downgrade(), "read"];
    assert.ok(next.fencingToken > lock.fencingToken, "the token rises");
    await this.#check(nextKind);
    return this.#convert(next, nextKind, rest);
  }

  async #upgrade(reader: Lock): Promise<Lock> {
    if (!this.#has("wait")) {
      return reader.upgrade({ wait: times.patience });
    }
    const other = await take(this.name, { shared: true });
    await assert.rejects(reader.upgrade({ wait: times.shortWait }), ContendedError);
    await this.#check(this.#scenario.kind);
    const upgrading = reader.upgrade({ wait: times.patience });
    assert.equal(await Promise.race([upgrading, sleep(times.shortWait, "waits")]), "waits");
    await other.release();
    return upgrading;
  }

  // Checks that the client holds a lock of this kind.
  async #check(kind: string): Promise<void> {
    const { admits, refuses } = kinds[kind]!;
    const keys = this.#has("overrun") ? [] : this.#keys;
    await Promise.all(keys.map(async (key) => {
      const refusal: unknown = await rival.acquire({ ...refuses, key, wait: 0 }).catch((error: unknown) => error);
      // After the signal, a rival that gets the lock is no second holder.
      assert.ok(!this.#signal!.aborted, `the holder has lost the lock: ${this.#signal!.reason}`);
      assert.ok(refusal instanceof ContendedError, refusal instanceof Error ? refusal.message : "a second holder");
      if (admits !== undefined) {
        await (await take(key, admits)).release();
      }
      assert.equal((await holdersOf(key)).some(({ note }) => note === NOTE), this.#has("note"), "the note");
    }));
  }

  // Checks the result of `withLock`, or its error.
  #checkOutcome(outcome: unknown): void {
    const { ending, lost, refused } = this.#scenario;
    if (outcome instanceof assert.AssertionError) {
      throw outcome;
    }
    if (refused !== undefined) {
      assert.ok(outcome instanceof Error && outcome.message.includes(refused.message), String(outcome));
    } else if (lost) {
      assert.ok(outcome instanceof LockLostError && outcome.result === "done", String(outcome));
      assert.match(outcome.message, CAUSES[ending]!);
    } else if (ending === "error" || ending === "abort") {
      assert.equal((outcome as Error).name, ending === "error" ? "RangeError" : "AbortError");
    } else {
      assert.equal(outcome, "done");
    }
    assert.equal(this.#signal?.aborted ?? false, lost, "the signal");
  }
}

function take(key: string, request: Request): Promise<Lock> {
  return rival.lock({ ...request, key, lease: times.longLease, wait: times.patience });
}

async function holdersOf(key: string): Promise<readonly { note?: string | null; remaining?: number | null }[]> {
  const status = await rival.status({ key });
  return status.holders ?? (status.locked ? [status] : []);
}

async function untilQueued(key: string, deadline: number = performance.now() + times.patience): Promise<void> {
  if ((await rival.status({ key })).queueLength !== 1) {
    assert.ok(performance.now() < deadline, "the request gets a place in the queue");
    await sleep(250);
    await untilQueued(key, deadline);
  }
}

// A renewal between two deletions restores the key, so one round may not be enough.
async function deleteUntil(key: string, lost: AbortSignal, deadline: number = performance.now() + times.patience): Promise<void> {
  await Promise.all(cluster.nodes.map((node) => {
    const { hostname, port } = new URL(node);
    return once(connect(Number(port), hostname).end(`DEL Evermind:anonymous:${key}\r\n`).resume(), "close");
  }));
  await sleep(times.shortLease / 5);
  if (!lost.aborted) {
    assert.ok(performance.now() < deadline, "the loss is noticed");
    await deleteUntil(key, lost, deadline);
  }
}

function playTogether(title: string, group: readonly Scenario[]): void {
  describe(title, { concurrency: true }, () => {
    for (const play of group.map((scenario) => new Play(scenario))) {
      test(play.name, () => play.run());
    }
  });
}

// While all scenarios begin, a turn of the event loop can take seconds on a busy machine. A restart and the renewal
// after it need several turns within one lease, so the restarts come after the others.
playTogether("the table of scenarios", scenarios.filter(({ ending }) => ending !== "restart"));
playTogether("the table's scenarios with a restart", scenarios.filter(({ ending }) => ending === "restart"));
