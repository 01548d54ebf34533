/**
 * One acquisition of a lock, whose guard is in the library. The guard renews the lock, and knows its validity.
 *
 * Invariants:
 * - `signal` is aborted if the lock is lost, and only then.
 * - The port keeps this object while the lock is held, so a program may keep only its signal.
 */

import { untilAborted } from "../../typescript/src/clock.js";
import { EverlockError, InvalidRequestError, type LockLostError, NotHeldError } from "../../typescript/src/errors.js";
import { describe } from "../../typescript/src/names.js";
import { endsWithin } from "../../typescript/src/operations.js";
import type { Acquisition, Granted, OnReleaseFailure } from "../../typescript/src/service.js";
import { REACHED, checkTimeLimit, lossOf, unconfirmed } from "../../typescript/src/time-limit.js";
import type { Abortable, AcquireOptions, Acquired, LockOptions } from "../../typescript/src/types.js";
import { longestWaitOf } from "../../typescript/src/waiting.js";
import { errorOf } from "./errors.js";
import type { LossCause, NativeClient } from "./native.js";
import { type Outcome, type Port, port } from "./port.js";

/** The number of permits in the `config` of a reader. */
const READERS = 10_000;
const GONE: ReadonlySet<string> = new Set(["not_held", "held_by_another", "revoked", "not_a_lock"]);

const REASONS: Readonly<Record<LossCause, string>> = {
  expired: "it could not be renewed before its lease ended",
  gone: "the servers no longer have it: it was released by others, or has expired",
  revoked: "it was revoked: end the work, and then release it",
  time_limit: REACHED,
  max_hold: "it was held for longer than maxHold",
};

/** A lock that is revoked stays until its release. If the program forgets it instead, it ends with its lease. */
const revoked = new FinalizationRegistry<number>((lock) => port().native.disown(lock));

/** The fields in which the grant of a conversion differs from the last one. */
type Converted = Pick<Acquired, "fencingToken" | "lockAcquisitionAttempts"> & { readonly permit: number | null };

/** See the top of this file. */
export class NativeHold implements Acquisition {
  term: Granted;
  /** A client closes its connections when nothing refers to it. */
  readonly client: NativeClient;
  readonly #port: Port = port();
  readonly #number: number;
  readonly #options: LockOptions;
  readonly #onReleaseFailure: OnReleaseFailure;
  readonly #staysUntil: number;
  /** Most locks are released without a look at their signal, which is costly. */
  #lost: AbortController | undefined;
  #loss: LockLostError | undefined;
  /** The term that may still be used. */
  #present: Granted | undefined;
  #mayUpgrade: boolean;
  /** The calls of the upgrades that wait. */
  #upgrades: Set<number> | undefined;
  #releasing: Promise<void> | undefined;
  #isEnded = false;
  #onEnd: (() => void) | undefined;

  constructor(client: NativeClient, number: number, grant: Acquired, options: LockOptions, onReleaseFailure: OnReleaseFailure) {
    this.term = this.#present = { grant };
    this.client = client;
    this.#number = number;
    this.#options = options;
    this.#onReleaseFailure = onReleaseFailure;
    this.#staysUntil = options.minHold ? performance.now() + options.minHold : 0;
    this.#mayUpgrade = options.upgradable === true;
    this.#port.locks.set(number, (cause) => this.#loseFor(cause));
  }

  get signal(): AbortSignal {
    this.#check();
    if (this.#lost === undefined) {
      this.#lost = new AbortController();
      if (this.#loss !== undefined) {
        this.#lost.abort(this.#loss);
      }
    }
    return this.#lost.signal;
  }

  remainingMs(term: Granted): number {
    const remaining = this.#isEnded || term !== this.#present ? 0 : this.#port.native.remaining(this.#number);
    if (remaining === 0) {
      this.#check();
    }
    return remaining;
  }

  async extend(term: Granted, lease: number, { signal }: Abortable): Promise<void> {
    this.#require(term);
    checkMillis("lease", lease);
    signal?.throwIfAborted();
    this.#bodyOf(await untilAborted(this.#port.change(this.#number, "extend", lease).outcome, signal), term);
  }

  async setTimeLimit(term: Granted, time: number, { signal }: Abortable): Promise<void> {
    checkTimeLimit(time, { minHold: this.#staysUntil - performance.now(), maxHold: this.#options.maxHold }, "the rest of minHold");
    signal?.throwIfAborted();
    this.#require(term);
    const outcome = await untilAborted(this.#port.change(this.#number, "setTimeLimit", time).outcome, signal);
    try {
      this.#bodyOf(outcome, term);
    } catch (error) {
      throw unconfirmed(error);
    }
  }

  async upgrade(term: Granted, { wait, signal }: Pick<AcquireOptions, "wait" | "signal">): Promise<Granted> {
    this.#require(term);
    signal?.throwIfAborted();
    if (!this.#mayUpgrade) {
      const cause = "it was acquired without that option, or was downgraded";
      throw new NotHeldError("not_held", `the lock to upgrade is no read lock with \`upgradable\`: ${cause}`);
    }
    if (wait !== Infinity) {
      checkMillis("wait", wait ?? 0);
    }
    const call = this.#port.change<Converted>(this.#number, "upgrade", longestWaitOf({ key: "", wait }));
    (this.#upgrades ??= new Set()).add(call.number);
    const waiting = signal === undefined ? call.outcome : this.#port.cancellable(call, signal);
    const outcome = await waiting.finally(() => this.#upgrades?.delete(call.number));
    const writer = this.#convert(this.#bodyOf(outcome, term));
    this.#mayUpgrade = false;
    return writer;
  }

  async downgrade(term: Granted): Promise<Granted> {
    this.#require(term);
    if (term.grant.permit !== undefined || term.grant.config.also !== undefined) {
      throw new TypeError("only a lock with one key and one holder can be downgraded");
    }
    // Readers may get the lock as soon as the request is sent.
    this.#present = undefined;
    const outcome = await this.#port.change<Converted>(this.#number, "downgrade").outcome;
    try {
      return this.#convert(this.#bodyOf(outcome));
    } catch (error) {
      await this.release().catch(() => {});
      throw error;
    }
  }

  release(): Promise<void> {
    // A listener of the signal may call this, too.
    this.#check();
    return (this.#releasing ??= this.#release());
  }

  async dispose(): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (error instanceof EverlockError) {
        this.#onReleaseFailure?.(error);
      }
    }
  }

  lose(reason: string): void {
    this.#check();
    if (!this.#isEnded) {
      this.#port.native.disown(this.#number);
      this.#lose(reason);
    }
  }

  abandon(reason: string): void {
    this.lose(reason);
  }

  onEnd(callback: () => void): void {
    this.#onEnd = callback;
    if (this.#isEnded) {
      callback();
    }
  }

  #convert({ permit, ...fields }: Converted): Granted {
    const { permit: _permit, config: { permits: _permits, ...config }, ...last } = this.term.grant;
    const kind = permit === null ? { config } : { permit, config: { ...config, permits: READERS } };
    return (this.term = this.#present = { grant: { ...last, ...fields, ...kind } });
  }

  async #release(): Promise<void> {
    this.#end();
    const outcome = await this.#port.change(this.#number, "release").outcome;
    if (this.#loss === undefined && outcome[0] === "failed") {
      const { key, lease } = this.term.grant.config;
      const error = errorOf(outcome[2], key);
      if (!GONE.has(error.code)) {
        error.message += `. The release has failed, and the lock ${endsWithin(Math.max(lease, this.#staysUntil - performance.now()))}`;
        throw error;
      }
      this.#lose(error.message, error);
    }
    if (this.#loss !== undefined) {
      throw this.#loss;
    }
  }

  /** Returns the body of a call for this term. If the lock or the term has ended meanwhile, it throws that instead. */
  #bodyOf<T>(outcome: Outcome<T>, term: Granted | undefined = this.#present): T {
    this.#require(term);
    if (outcome[0] === "failed") {
      throw errorOf(outcome[2], this.term.grant.config.key);
    }
    return outcome[2];
  }

  #require(term: Granted | undefined): void {
    this.#check();
    if (this.#isEnded) {
      throw this.#loss ?? new NotHeldError("not_held", "the lock was released");
    }
    if (term !== this.#present) {
      throw new NotHeldError("not_held", "the lock was converted: use the result of upgrade or downgrade");
    }
  }

  /** Asks the guard, since its event has to wait for the event loop. */
  #check(): void {
    const cause = this.#isEnded ? null : this.#port.native.loss(this.#number);
    if (cause !== null) {
      this.#loseFor(cause);
    }
  }

  #loseFor(cause: LossCause): void {
    if (cause === "revoked") {
      revoked.register(this, this.#number);
    }
    this.#lose(cause === "expired" && this.#options.renew === false ? "its lease ended" : REASONS[cause], causeOf(cause));
  }

  #lose(reason: string, cause?: unknown): void {
    this.#end();
    this.#loss = lossOf(reason, String(this.term.grant.config.key), cause);
    this.#lost?.abort(this.#loss);
  }

  #end(): void {
    this.#isEnded = true;
    this.#upgrades?.forEach((call) => this.#port.native.cancel(call));
    this.#port.locks.delete(this.#number);
    this.#onEnd?.();
  }
}

/** The error that a renewal over HTTP would have got. */
function causeOf(cause: LossCause): NotHeldError | undefined {
  return cause === "revoked" || cause === "gone" ? new NotHeldError(cause === "gone" ? "not_held" : cause, REASONS[cause]) : undefined;
}

function checkMillis(name: string, value: unknown): void {
  if (!(Number.isInteger(value) && Number(value) >= 0)) {
    throw new InvalidRequestError("invalid_request", `${name} is ${describe(value)}: it takes a whole number of milliseconds`);
  }
}
