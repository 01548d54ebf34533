/// <reference lib="esnext.disposable" preserve="true" />

/**
 * A lock that is held, with its renewal.
 *
 * Invariants: `isHeld` is true for no longer than the server promised, counted from when the server
 * responded or earlier. `signal` is aborted if the lock is lost, and only then. After `release` was
 * called, the lock is not extended any more.
 */

import { type Moment, elapsedSince, sleep, timer } from "./clock.js";
import { EverlockError, LockLostError, NotHeldError } from "./errors.js";
import type { Operations } from "./operations.js";
import type { Reply } from "./transport.js";
import type { Abortable, AcquireOptions, Acquired, Extended, HeldLock } from "./types.js";

/** The lease is extended after this fraction of it. Two more attempts fit into the rest. */
const RENEW_AFTER = 1 / 3;
/** After a failure, the lease is extended again after this fraction of the remaining time. */
const RETRY_AFTER = 1 / 4;
/** The shortest pause between two extensions, in milliseconds. */
const MIN_PAUSE = 20;
/** The shortest timeout of an extension, in milliseconds. */
const MIN_TIMEOUT = 50;
/**
 * The longest time between two checks whether the lock has expired, in milliseconds. A timer may stop
 * while the machine is suspended.
 */
const CHECK_EVERY = 1_000;
/** The fraction of a lease that is reserved for clock drift if the server does not send `validity`. */
const DRIFT = 0.01;

const NO_RETRIES = { attempts: 0, baseDelayMs: 0, maxDelayMs: 0, maxRetryAfterMs: 0 };

/** The end of a lock: so many milliseconds after a moment. */
interface Validity {
  readonly since: Moment;
  readonly millis: number;
}

/** How a lock is held. Times are in milliseconds. */
interface HoldOptions {
  readonly renew: boolean;
  /** The lease of renewals. */
  readonly lease: number;
  /** The lock stays for this long. Unless the server keeps it, its first lease is at least as long. */
  readonly minHold: number;
  /** The lock is not renewed after this time. */
  readonly maxHold: number;
}

/** A held lock. `await using` releases it at the end of the block. */
export class Lock implements AsyncDisposable {
  /** The key, without the client's prefix. */
  readonly key: string;
  /** The owner, with which the lock can be extended and released. */
  readonly uuid: string;
  /**
   * Rises with each acquisition of the key. Send it to your storage, which rejects lower ones: only
   * this protects it from a holder that was suspended for longer than its lease.
   */
  readonly fencingToken: number;
  /** With `also`: the fencing token of each key. */
  readonly fencingTokens: Readonly<Record<string, number>>;
  /** The number of the permit, from 1 on, if the lock has several. No other owner has the same one. */
  readonly permit: number | undefined;
  /** The numbers of all permits; empty if the lock has one holder. */
  readonly permitNumbers: readonly number[];
  /** The number of attempts that the server made to acquire the lock. */
  readonly attempts: number;

  readonly #lock: HeldLock;
  readonly #operations: Operations;
  readonly #onReleaseFailure: ((error: EverlockError) => void) | undefined;
  readonly #lease: number;
  readonly #renews: boolean;
  /** No release is sent before this time on the monotonic clock. A change of the wall clock must not end it early. */
  readonly #staysUntil: number;
  /** The end of `maxHold` on the monotonic clock. */
  readonly #renewsUntil: number;
  /** Aborted when the lock is lost. */
  readonly #lost = new AbortController();
  /** Aborted when the lock is lost or released. */
  readonly #ended = new AbortController();
  #validity: Validity;
  #cancelCheck: () => void = () => {};
  #releasing: Promise<void> | undefined;
  /** The error of the last extension, if it failed. */
  #failure: unknown;
  /** The server ends the read lock before it answers an upgrade. */
  #isUpgrading = false;

  /** @internal */
  constructor(
    operations: Operations,
    granted: Reply<Acquired>,
    { renew, lease, minHold, maxHold }: HoldOptions,
    onReleaseFailure: ((error: EverlockError) => void) | undefined,
  ) {
    const { config, fencingToken, lockAcquisitionAttempts } = granted.body;
    this.key = config.key;
    this.uuid = config.uuid;
    this.fencingToken = fencingToken;
    this.fencingTokens = granted.body.fencingTokens ?? { [config.key]: fencingToken };
    this.permit = granted.body.permit;
    this.permitNumbers = granted.body.permitNumbers ?? (this.permit === undefined ? [] : [this.permit]);
    const { key, uuid, also, permits } = config;
    this.#lock = { key, uuid, also, permits, minHold: config.minHold };
    this.attempts = lockAcquisitionAttempts;
    this.#operations = operations;
    this.#onReleaseFailure = onReleaseFailure;
    this.#lease = lease;
    this.#renews = renew;
    this.#staysUntil = performance.now() + (config.minHold === undefined ? minHold : 0);
    this.#renewsUntil = performance.now() + maxHold;
    this.#validity = validityOf(granted, config.lease);
    this.#scheduleCheck();
    if (renew) {
      void this.#renew();
    }
  }

  /** Aborted when the lock is lost, with a {@link LockLostError} as the reason. */
  get signal(): AbortSignal {
    this.#check();
    return this.#lost.signal;
  }

  /** The milliseconds for which the lock is still valid unless it is renewed. */
  get remainingMs(): number {
    return this.#ended.signal.aborted ? 0 : remaining(this.#validity);
  }

  /** The end of the lock on this machine's clock, for display. */
  get expiresAt(): Date {
    return new Date(Date.now() + this.remainingMs);
  }

  /** Whether the lock is valid now. */
  get isHeld(): boolean {
    this.#check();
    return !this.#ended.signal.aborted;
  }

  /** Throws a {@link LockLostError} if the lock was lost. */
  throwIfLost(): void {
    this.signal.throwIfAborted();
  }

  /**
   * Extends the lease. This is necessary only with `renew: false`.
   *
   * @param lease - Milliseconds for which the lock lasts from now, at least.
   */
  async extend(lease: number, options: Abortable = {}): Promise<void> {
    this.#requireHeld();
    const ended = this.#ended.signal;
    const signal = options.signal === undefined ? ended : AbortSignal.any([ended, options.signal]);
    try {
      this.#extended(await this.#operations.extend({ ...this.#toExtend(), lease, signal }), lease);
    } catch (error) {
      this.throwIfLost();
      if (this.#releasing !== undefined) {
        throw new NotHeldError("not_held", "the lock was released");
      }
      this.#loseIfGone(error);
      throw error;
    }
    this.throwIfLost();
  }

  /**
   * Waits until the other readers have left, and makes this `upgradable` reader the writer. No other
   * writer gets in between. The result replaces this lock, and has a higher fencing token.
   *
   * If it rejects with a `ContendedError`, this lock is still held.
   */
  async upgrade({ wait, signal }: Abortable & { readonly wait?: number | undefined } = {}): Promise<Lock> {
    this.#requireHeld();
    this.#isUpgrading = true;
    try {
      return await this.#convert({ upgrade: true, wait, signal });
    } finally {
      this.#isUpgrading = false;
    }
  }

  /**
   * Makes this writer a reader. No other writer gets in between. The result replaces this lock, and has
   * a higher fencing token. If it rejects, the lock is released.
   */
  async downgrade(): Promise<Lock> {
    this.#requireHeld();
    if (this.permit !== undefined || this.#lock.also !== undefined) {
      throw new TypeError("only a lock with one key and one holder can be downgraded");
    }
    // Readers may get the lock as soon as the request is sent.
    this.#end();
    this.#releasing = Promise.resolve();
    try {
      const reader = await this.#convert({ downgrade: true });
      if (remaining(this.#validity) === 0) {
        await reader[Symbol.asyncDispose]();
        throw new LockLostError("the lock was lost: its lease ended during the downgrade", undefined);
      }
      return reader;
    } catch (error) {
      await this.#operations.release({ ...this.#lock, minHold: undefined }).catch(() => {});
      throw error;
    }
  }

  async #convert(options: Omit<AcquireOptions, "key">): Promise<Lock> {
    const lease = this.#lease;
    const granted = await this.#operations.acquire({ ...options, key: this.key, lease }, this.uuid);
    this.#end();
    this.#releasing ??= Promise.resolve();
    const hold = { renew: this.#renews, lease, minHold: 0, maxHold: this.#renewsUntil - performance.now() };
    return new Lock(this.#operations, granted, hold, this.#onReleaseFailure);
  }

  #requireHeld(): void {
    this.throwIfLost();
    if (this.#releasing !== undefined) {
      throw new NotHeldError("not_held", "the lock was released");
    }
  }

  /**
   * Releases the lock. Further calls return the same promise.
   *
   * Within `minHold`, the lock is no longer held here, but stays until that time is over.
   *
   * Rejects with a {@link LockLostError} if the lock was lost before. If the release fails for another
   * reason, the lock ends with its lease.
   */
  release(): Promise<void> {
    this.#check();
    this.#releasing ??= this.#release();
    return this.#releasing;
  }

  /** Releases the lock. Never rejects: see `onReleaseFailure` in the client's options. */
  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (error instanceof EverlockError) {
        this.#onReleaseFailure?.(error);
      }
    }
  }

  async #release(): Promise<void> {
    this.#end();
    if (performance.now() >= this.#staysUntil) {
      try {
        // A lost lock is released, too: it may still exist on the nodes.
        await this.#operations.release(this.#lock);
      } catch (error) {
        this.#loseIfGone(error);
        this.#lost.signal.throwIfAborted();
        throw error;
      }
    }
    this.#lost.signal.throwIfAborted();
  }

  /** Extends the lease until the lock is released or lost. */
  async #renew(): Promise<void> {
    const { signal } = this.#ended;
    let pause = this.#lease * RENEW_AFTER;
    while (!signal.aborted) {
      await sleep(Math.max(Math.min(pause, this.remainingMs), MIN_PAUSE), signal, false).catch(() => {});
      this.#check();
      if (performance.now() >= this.#renewsUntil) {
        return;
      }
      if (!signal.aborted) {
        pause = (await this.#renewOnce(signal)) ? this.#lease * RENEW_AFTER : this.remainingMs * RETRY_AFTER;
      }
    }
  }

  /** Extends the lease to its full length from now. Returns whether this succeeded. */
  async #renewOnce(signal: AbortSignal): Promise<boolean> {
    const lease = this.#lease;
    const timeoutMs = Math.max(this.remainingMs / 2, MIN_TIMEOUT);
    try {
      const options = { ...this.#toExtend(), lease, signal };
      this.#extended(await this.#operations.extend(options, timeoutMs, NO_RETRIES), lease);
      return true;
    } catch (error) {
      this.#failure = error;
      if (!this.#isUpgrading) {
        this.#loseIfGone(error);
      }
      return false;
    }
  }

  /** The lock and the rest of its validity. A response after that is ignored. */
  #toExtend(): HeldLock & { readonly validFor: number } {
    return { ...this.#lock, validFor: Math.ceil(this.remainingMs) };
  }

  #extended(reply: Reply<Extended>, lease: number): void {
    this.#failure = undefined;
    // The lock may have expired here before the response arrived. It stays lost.
    this.#check();
    if (!this.#ended.signal.aborted) {
      const validity = validityOf(reply, lease);
      // Responses may arrive out of order, and an extension never shortens the lease.
      if (remaining(validity) > remaining(this.#validity)) {
        this.#validity = validity;
        this.#scheduleCheck();
      }
    }
  }

  #scheduleCheck(): void {
    this.#cancelCheck();
    this.#cancelCheck = timer(Math.min(this.remainingMs, CHECK_EVERY), false, () => {
      this.#check();
      if (!this.#ended.signal.aborted) {
        this.#scheduleCheck();
      }
    });
  }

  /** Notices that the lock has expired. */
  #check(): void {
    if (!this.#ended.signal.aborted && this.remainingMs === 0) {
      const ended = performance.now() >= this.#renewsUntil ? "it was held for longer than maxHold" : "its lease ended";
      const reason = this.#failure === undefined ? ended : "it could not be renewed before its lease ended";
      this.#lose(reason, this.#failure);
    }
  }

  /** Notices that the server does not know the lock any more. */
  #loseIfGone(error: unknown): void {
    if (error instanceof EverlockError && ["not_held", "held_by_another", "revoked", "not_a_lock"].includes(error.code)) {
      this.#lose(error.message, error);
    }
  }

  #lose(reason: string, cause: unknown): void {
    this.#end();
    // Only the first reason counts.
    this.#lost.abort(new LockLostError(`the lock was lost: ${reason}`, cause));
  }

  #end(): void {
    this.#cancelCheck();
    this.#ended.abort();
  }
}

/**
 * The validity of a lock after a response. The server counts it from when it responded; how long the
 * response then took is unknown. So it is counted from when the request was sent, plus the time that
 * the server says it needed.
 */
function validityOf({ body, sentAt, handledMs }: Reply<Acquired | Extended>, lease: number): Validity {
  const validity = (body as Partial<Acquired>).validity ?? lease * (1 - DRIFT);
  return { since: sentAt, millis: validity + Math.min(handledMs, elapsedSince(sentAt)) };
}

function remaining({ since, millis }: Validity): number {
  return Math.max(millis - elapsedSince(since), 0);
}

/** The milliseconds for which a granted lock is still valid. */
export function remainingMs(granted: Reply<Acquired>, lease: number): number {
  return remaining(validityOf(granted, lease));
}
