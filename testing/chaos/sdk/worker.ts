/** One user of the SDK. In each turn, it acquires a lock of a random kind, works, converts the lock, and releases it. */

/* oxlint-disable no-await-in-loop -- the steps of one user follow each other */

import { setTimeout as sleep } from "node:timers/promises";
import type { Dice } from "./dice.js";
import type { History, Kind } from "./history.js";
import { type Acquisition, Hold } from "./hold.js";
import type { Requests } from "./requests.js";
import type { Everlock, Lock, LockOptions, Sdk } from "./sdk.js";

const LEASES = [1_000, 2_000, 10_000, 10_000, 60_000, 3_600_000];
const KINDS = ["write", "write", "several", "read", "read", "upgradable", "upgradable", "upgradable", "permits"] as const;
/** The longest wait, work and minimum hold, in milliseconds. */
const LONGEST = 3_000;
/** Failures that faults and rivals can cause. Any other ends the process, and so fails the run. */
const EXPECTED =
  /^(aborted|contended|queue_full|not_held|held_by_another|revoked|unavailable|draining|lost|timeout|too_many_requests)$/;

export interface Surroundings {
  readonly sdk: Sdk;
  readonly client: Everlock;
  readonly history: History;
  readonly requests: Requests;
  readonly dice: Dice;
  readonly maxLease: number;
}

export class Worker {
  readonly #name: string;
  readonly #in: Surroundings;
  #turns = 0;

  constructor(name: string, surroundings: Surroundings) {
    this.#name = name;
    this.#in = surroundings;
  }

  /** One turn on one or two of these keys. */
  async turn(keys: readonly string[]): Promise<void> {
    const { client, history, requests, dice } = this.#in;
    const [options, kind] = this.#draw(keys);
    const of = { history, requests, owner: options.note, renews: options.renew !== false };
    const asked = history.now();
    let wasGranted = false;
    const use = (lock: Lock): Promise<void> => {
      wasGranted = true;
      if (options.minHold !== undefined) {
        const until = asked + options.minHold * 990;
        history.record({ event: "minimum", key: options.key, owner: of.owner, from: history.now(), until });
      }
      return this.#use(of, options, new Hold(of, lock, kind, asked));
    };
    const outcome = await this.#outcome(async () => {
      if (dice.oneIn(2)) {
        return client.withLock(options, use);
      }
      const lock = await client.lock(options);
      await use(lock);
      return lock.release();
    });
    history.count(wasGranted ? "lock: ok" : `lock: ${outcome}`);
    // The SDK undoes an aborted acquire only if it has generated the uuid.
    if (!/^(ok|contended|queue_full)$/.test(outcome) && (outcome !== "aborted" || options.uuid !== undefined)) {
      this.#mayStay(options, !wasGranted);
    }
    await sleep(dice.mostlyLow(1, 300));
  }

  #draw(keys: readonly string[]): [LockOptions & { readonly note: string }, Kind] {
    const { dice } = this.#in;
    const [key, choice, reusesUuid] = [dice.pick(keys), dice.pick(KINDS), dice.oneIn(3)];
    const common = {
      key,
      uuid: reusesUuid ? this.#name : undefined,
      note: reusesUuid ? this.#name : `${this.#name}-${++this.#turns}`,
      lease: Math.min(dice.pick(LEASES), this.#in.maxLease),
      wait: dice.oneIn(4) ? 0 : dice.mostlyLow(100, LONGEST),
      retryDelay: dice.mostlyLow(20, 500),
      renew: !dice.oneIn(8),
      signal: this.#mayAbort(8),
    };
    switch (choice) {
      case "write": {
        const minHold = !reusesUuid && dice.oneIn(5) ? dice.mostlyLow(50, LONGEST) : undefined;
        return [{ ...common, fifo: dice.oneIn(3), minHold }, "write"];
      }
      case "several":
        return [{ ...common, also: [dice.pick(keys.filter((other) => other !== key))] }, "write"];
      case "read":
        return [{ ...common, shared: true }, "read"];
      case "upgradable":
        return [{ ...common, upgradable: true }, "upgradable"];
      case "permits": {
        const take = 1 + dice.below(2);
        return [{ ...common, permits: 3, take }, { permits: { of: 3, take } }];
      }
    }
  }

  /** Works, extends and converts. It releases the result of a conversion; the caller releases the first lock. */
  async #use(of: Acquisition, options: LockOptions, first: Hold): Promise<void> {
    const { history, dice } = this.#in;
    const mayDowngrade = options.also === undefined && options.minHold === undefined;
    let hold = first;
    let last = "";
    const convert = async (name: string, kind: Kind, call: () => Promise<Lock>): Promise<void> => {
      const asked = history.now();
      const outcome = await this.#outcome(async () => {
        const converted = await call();
        hold.end();
        hold = new Hold(of, converted, kind, asked);
      });
      history.count(`${name}${last === "aborted" ? " after an abort" : ""}: ${outcome}`);
      last = outcome;
      if (!/^(ok|contended|aborted)$/.test(outcome)) {
        this.#mayStay(options);
      }
    };
    for (let steps = 0; !hold.isOver && (steps === 0 || last === "aborted" || dice.oneIn(2)); steps++) {
      const { lock, kind } = hold;
      if (kind === "upgradable" && !dice.oneIn(4)) {
        const limits = { wait: dice.oneIn(8) ? undefined : dice.mostlyLow(100, LONGEST), signal: this.#mayAbort(2) };
        await convert("upgrade", "write", () => lock.upgrade(limits));
      } else if (kind === "write" && mayDowngrade && dice.oneIn(3)) {
        hold.end();
        await convert("downgrade", "read", () => lock.downgrade());
      } else {
        last = "";
        if (dice.oneIn(4)) {
          history.count(`extend: ${await this.#outcome(() => lock.extend(dice.pick(LEASES.slice(0, 3))))}`);
        }
      }
      const until = history.now() + 1_000 * (dice.oneIn(4) ? dice.below(LONGEST) : dice.mostlyLow(1, 300));
      while (!hold.isOver && history.now() < until) {
        await sleep(Math.min(20, Math.max(0, until - history.now()) / 1_000));
      }
    }
    hold.end();
    if ((hold !== first || dice.oneIn(2)) && (await this.#outcome(() => hold.lock.release())) !== "ok") {
      this.#mayStay(options);
    }
  }

  #mayAbort(oneIn: number): AbortSignal | undefined {
    const { dice } = this.#in;
    return dice.oneIn(oneIn) ? AbortSignal.timeout(dice.mostlyLow(1, 300)) : undefined;
  }

  /** `ok`, `aborted`, or the code of the error. */
  async #outcome(call: () => Promise<unknown>): Promise<string> {
    try {
      await call();
      return "ok";
    } catch (error) {
      const isAbort = error instanceof DOMException && error.name === "TimeoutError";
      const outcome = error instanceof this.#in.sdk.EverlockError ? error.code : isAbort ? "aborted" : "";
      if (!EXPECTED.test(outcome)) {
        throw error;
      }
      return outcome;
    }
  }

  #mayStay({ key, also = [], lease = 0, note: owner = "" }: LockOptions, isAttempt = false): void {
    const { history } = this.#in;
    // A stalled proxy may begin the lease late, and an extension may have made it longer.
    const until = history.now() + 1_000 * (lease + 20_000);
    for (const each of [key, ...also]) {
      history.record({ event: "mayStay", key: each, owner, until, isAttempt });
    }
  }
}
