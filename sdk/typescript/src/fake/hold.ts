/**
 * An acquisition of the test double. Instead of being renewed, its lease has no end, or ends after `maxHold`
 * or at the time limit.
 */

import { type EverlockError, NotHeldError } from "../errors.js";
import type { RunEnd } from "../jobs.js";
import type { Limits } from "../limits.js";
import type { Acquisition, Granted, OnReleaseFailure } from "../service.js";
import { checkTimeLimit, unconfirmed } from "../time-limit.js";
import type { Abortable, AcquireOptions, LockOptions } from "../types.js";
import { grantOf } from "./answers.js";
import { type Holder, type Holders, type Table, tell } from "./table.js";

/** What a `Lock` of the test double refers to. */
export class FakeHold implements Acquisition {
  term: Granted;
  readonly #options: Pick<LockOptions, "renew" | "maxHold">;
  readonly #table: Table;
  readonly #limits: Limits;
  readonly #holders: Holders;
  readonly #holder: Holder;
  readonly #lost: AbortController;
  readonly #onReleaseFailure: OnReleaseFailure;
  #onEnd: () => void = () => {};
  #extendedUntil = 0;
  #outcome: RunEnd["outcome"] = "ended";
  #releasing: Promise<void> | undefined;

  constructor(table: Table, limits: Limits, holders: Holders, lost: AbortController, options: LockOptions, onReleaseFailure: OnReleaseFailure) {
    this.term = { grant: grantOf(holders, options) };
    this.#options = { renew: options.renew, maxHold: options.maxHold };
    this.#table = table;
    this.#limits = limits;
    this.#holders = holders;
    this.#holder = holders[0];
    this.#lost = lost;
    this.#onReleaseFailure = onReleaseFailure;
  }

  get signal(): AbortSignal {
    this.#table.holders();
    return this.#lost.signal;
  }

  remainingMs(term: Granted): number {
    const isOver = this.signal.aborted || this.#holder.isFinished || term !== this.term;
    const longest = Math.max(term.grant.config.lease, this.#extendedUntil - Date.now());
    return isOver ? 0 : Math.min(this.#holder.endsAt - Date.now(), longest);
  }

  async extend(term: Granted, lease: number, { signal }: Abortable): Promise<void> {
    this.#require(term);
    this.#limits.extend({ ...term.grant.config, lease });
    this.#table.admit({ key: term.grant.config.key, signal });
    this.#extendedUntil = Math.max(this.#extendedUntil, Math.min(Date.now() + lease, this.#holder.limitAt ?? Infinity));
    this.#holders.forEach((holder) => this.#table.extendTo(holder, this.#extendedUntil));
  }

  async setTimeLimit(term: Granted, time: number, { signal }: Abortable): Promise<void> {
    const { renew, maxHold } = this.#options;
    checkTimeLimit(time, { minHold: this.#holder.staysUntil - Date.now(), maxHold }, "the rest of minHold");
    signal?.throwIfAborted();
    this.#require(term);
    const promised = Date.now() + this.remainingMs(term);
    const once = this.#table.isUnavailable ? 0 : term.grant.config.lease;
    for (const holder of this.#holders) {
      holder.limitAt = Date.now() + time;
      this.#table.endAt(holder, Math.max(promised, Date.now() + Math.min(time, renew === false ? once : Infinity)));
    }
    try {
      this.#table.admit(term.grant.config);
    } catch (error) {
      throw unconfirmed(error);
    }
  }

  upgrade(term: Granted, options: Pick<AcquireOptions, "wait" | "signal">): Promise<Granted> {
    return this.#convert(term, { ...options, upgrade: true });
  }

  async downgrade(term: Granted): Promise<Granted> {
    this.#require(term);
    if (this.#holder.permits !== undefined || this.#holders.length > 1) {
      throw new TypeError("only a lock with one key and one holder can be downgraded");
    }
    try {
      return await this.#convert(term, { downgrade: true });
    } catch (error) {
      await this.release().catch(() => {});
      throw error;
    }
  }

  setOutcome(outcome: RunEnd["outcome"]): void {
    this.#outcome = outcome;
  }

  release(): Promise<void> {
    this.#releasing ??= this.#release();
    return this.#releasing;
  }

  async dispose(): Promise<void> {
    await this.release().catch((error: EverlockError) => this.#onReleaseFailure?.(error));
  }

  lose(reason: string): void {
    if (this.remainingMs(this.term) > 0) {
      this.#stopRenewing();
      this.#tell(reason);
    }
  }

  abandon(reason: string): void {
    this.#stopRenewing();
    // A listener of the signal may call `release`, which must find no key.
    const own = this.#own();
    own.forEach((holder) => (holder.lost = new AbortController()));
    if (own.length > 0) {
      this.#tell(reason);
    }
  }

  onEnd(callback: () => void): void {
    this.#onEnd = callback;
    this.#lost.signal.addEventListener("abort", callback);
    if (this.#lost.signal.aborted) {
      callback();
    }
  }

  /** The keys that are left to release. */
  #own(): Holder[] {
    return this.#holders.filter(({ lost, isFinished }) => lost === this.#lost && !isFinished);
  }

  /** Aborts the signal, and ends an upgrade that waits. */
  #tell(reason: string): void {
    tell({ lost: this.#lost, key: this.#holder.key }, reason);
    this.#table.wake();
  }

  #stopRenewing(): void {
    const leaseEnd = Math.max(Date.now() + this.term.grant.config.lease, this.#extendedUntil);
    this.#own().forEach((holder) => this.#table.endAt(holder, Math.min(holder.endsAt, leaseEnd)));
  }

  async #convert(term: Granted, options: Omit<AcquireOptions, "key">): Promise<Granted> {
    this.#require(term);
    const { uuid, lease } = this.#holder;
    const request = { ...options, key: term.grant.config.key, lease };
    this.#limits.acquire(request, uuid);
    await this.#table.take(request, uuid, lease, this.#lost).finally(() => this.#require(term));
    this.term = { grant: grantOf(this.#holders, request) };
    return this.term;
  }

  async #release(): Promise<void> {
    // After a release that fails, the lock ends with its lease.
    const leaseEnd = this.#table.isUnavailable ? Date.now() + this.remainingMs(this.term) : 0;
    const [{ signal }, isRevoked] = [this, this.#holders.some((holder) => holder.isRevoked)];
    this.#onEnd();
    const isLate = Date.now() >= this.#holder.since + (this.#options.maxHold ?? Infinity);
    const reason = isRevoked ? "revoked" : isLate ? "held_too_long" : "lost";
    const keptUntil = this.#table.runs.end(this.#holder, signal.aborted ? { outcome: "stopped", reason } : { outcome: this.#outcome });
    for (const holder of this.#own()) {
      this.#table.finish(holder, Math.max(leaseEnd, keptUntil, isRevoked ? 0 : holder.staysUntil));
    }
    signal.throwIfAborted();
    this.#table.admit(this.term.grant.config);
  }

  #require(term: Granted): void {
    this.signal.throwIfAborted();
    if (this.remainingMs(term) === 0) {
      throw new NotHeldError("not_held", "the lock was released or converted");
    }
  }
}
