/**
 * One acquisition of a lock, whose guard is in the library. The guard renews the lock, and knows its validity.
 *
 * Invariants:
 * - `signal` is aborted if the lock is lost, and only then.
 * - The port keeps this object while the lock is held, so a program may keep only its signal.
 * - The port gives its number to no other lock until this one is released or collected.
 */

import { AsyncResource } from "node:async_hooks";
import { untilAborted } from "../../typescript/src/clock.js";
import { EverlockError, InvalidRequestError, type LockLostError, NotHeldError, UnavailableError } from "../../typescript/src/errors.js";
import type { RunEnd } from "../../typescript/src/jobs.js";
import { READERS } from "../../typescript/src/kinds.js";
import { describe } from "../../typescript/src/names.js";
import { endsWithin } from "../../typescript/src/operations.js";
import type { Releases } from "../../typescript/src/releases.js";
import type { Acquisition, Granted, OnReleaseFailure } from "../../typescript/src/service.js";
import { REACHED, checkTimeLimit, lossOf, unconfirmed } from "../../typescript/src/time-limit.js";
import type { Abortable, AcquireOptions, Acquired, HeldLock, LockOptions, Released } from "../../typescript/src/types.js";
import { uuidv7 } from "../../typescript/src/uuid.js";
import { longestWaitOf } from "../../typescript/src/waiting.js";
import { errorOf } from "./errors.js";
import type { Change, LossCause } from "./native.js";
import { type Holder, type Outcome, type Port, port } from "./port.js";

const GONE: ReadonlySet<string> = new Set(["not_held", "held_by_another", "revoked", "not_a_lock"]);

const REASONS: Readonly<Record<LossCause, string>> = {
  expired: "it could not be renewed before its lease ended",
  failed_over: "Redis has failed over, so it could not be renewed",
  gone: "it does not exist any more: it has expired, or another call has released it or taken it over with its uuid",
  revoked: "it was revoked: end the work, and then release it",
  time_limit: REACHED,
  max_hold: "it was held for longer than maxHold",
};

/** The locks that are lost, until their release. One that is revoked stays that long, or else ends with its lease. */
const unreleased = new FinalizationRegistry<number>((lock) => {
  port().native.disown(lock);
  port().forget(lock);
});

/** What a lock needs from its client. */
export interface Source {
  /** A client closes its connections, and reports no more warnings, when nothing refers to these. */
  readonly settings: object;
  /** The releases for which an acquire with the same uuid waits. */
  readonly releases: Releases;
  /** Releases a lock by its uuid. */
  release(lock: HeldLock & RunEnd): Promise<Released>;
}

/** The fields in which the grant of a conversion differs from the last one. */
type Converted = Pick<Acquired, "fencingToken" | "lockAcquisitionAttempts"> & { readonly permit: number | null };

/** See the top of this file. */
export class NativeHold implements Acquisition, Holder {
  term: Granted;
  readonly #source: Source;
  readonly #port: Port = port();
  readonly #number: number;
  readonly #options: LockOptions;
  readonly #onReleaseFailure: OnReleaseFailure;
  readonly #staysUntil: number;
  /** The asynchronous context of the call that has acquired the lock. */
  readonly #context = new AsyncResource("EverlockLock", { requireManualDestroy: true });
  /** Most locks are released without a look at their signal, which is costly. */
  #lost: AbortController | undefined;
  #loss: LockLostError | undefined;
  /** The term that may still be used. */
  #present: Granted | undefined;
  #mayUpgrade: boolean;
  /** The calls that the end of the lock cancels. */
  #calls: Set<number> | undefined;
  /** Resolves when all upgrades and downgrades so far have ended. */
  #converted: Promise<unknown> | undefined;
  /** For a lock that `lose` has taken from the library: whether its owner has asked for it again since. */
  #isAcquiredAgain: (() => boolean) | undefined;
  #releasing: Promise<void> | undefined;
  /** The uuid that the program has seen. */
  #uuid: string | undefined;
  /** Whether a later holder may have the uuid of the grant. */
  #mayHavePassedOn = false;
  #outcome: string | undefined;
  #isEnded = false;
  #onEnd: (() => void) | undefined;

  constructor(source: Source, number: number, term: Granted, options: LockOptions, onReleaseFailure: OnReleaseFailure) {
    this.term = this.#present = term;
    this.#source = source;
    this.#number = number;
    this.#options = options;
    this.#onReleaseFailure = onReleaseFailure;
    this.#staysUntil = options.minHold ? performance.now() + options.minHold : 0;
    this.#mayUpgrade = options.upgradable === true;
    this.#port.watch(number, this);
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

  uuid(): string {
    const { uuid } = this.term.grant.config;
    // The new one keeps the note, which follows a `#`.
    return (this.#uuid ??= this.#mayHavePassedOn ? uuid.replace(/^[^#]*/u, uuidv7()) : uuid);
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
    this.#bodyOf(await untilAborted(this.#change("extend", lease), signal), term);
  }

  async setTimeLimit(term: Granted, time: number, { signal }: Abortable): Promise<void> {
    checkTimeLimit(time, { minHold: this.#staysUntil - performance.now(), maxHold: this.#options.maxHold }, "the rest of minHold");
    signal?.throwIfAborted();
    this.#require(term);
    const outcome = await untilAborted(this.#change("setTimeLimit", time), signal);
    try {
      this.#bodyOf(outcome, term);
    } catch (error) {
      throw unconfirmed(error);
    }
  }

  upgrade(term: Granted, options: Pick<AcquireOptions, "wait" | "signal">): Promise<Granted> {
    const upgrade = (): Promise<Granted> => this.#upgrade(term, options);
    return this.#converting(this.#converted === undefined ? upgrade() : untilAborted(this.#converted, options.signal).then(upgrade));
  }

  downgrade(term: Granted): Promise<Granted> {
    return this.#converting(this.#downgrade(term));
  }

  setOutcome(outcome: string): void {
    this.#outcome = outcome;
  }

  release(): Promise<void> {
    // A listener of the signal may call this, too.
    this.#check();
    // After a conversion or `lose`, the library may get to the release only when a later acquire has been sent.
    const mayBeLate = this.#converted !== undefined || this.#isAcquiredAgain !== undefined;
    return (this.#releasing ??= mayBeLate ? this.#source.releases.track(this.term.grant.config, () => this.#release()) : this.#release());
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
      this.#isAcquiredAgain = this.#source.releases.watch(this.term.grant.config);
      this.abandon(reason);
    }
  }

  abandon(reason: string): void {
    this.#check();
    if (!this.#isEnded) {
      this.#port.native.disown(this.#number);
      this.#lose(reason);
    }
  }

  onEnd(callback: () => void): void {
    this.#onEnd = callback;
    if (this.#isEnded) {
      callback();
    }
  }

  #converting(conversion: Promise<Granted>): Promise<Granted> {
    this.#converted = Promise.allSettled([this.#converted, conversion]).then(() => {});
    return conversion;
  }

  async #upgrade(term: Granted, { wait, signal }: Pick<AcquireOptions, "wait" | "signal">): Promise<Granted> {
    this.#require(term);
    signal?.throwIfAborted();
    if (!this.#mayUpgrade) {
      const cause = "it was acquired without that option, or was downgraded";
      throw new NotHeldError("not_held", `the lock to upgrade is no read lock with \`upgradable\`: ${cause}`);
    }
    if (wait !== Infinity) {
      checkMillis("wait", wait ?? 0);
    }
    const outcome = await this.#change<Converted>("upgrade", longestWaitOf({ key: "", wait }), signal);
    const writer = this.#convert(this.#bodyOf(outcome, term));
    this.#mayUpgrade = false;
    return writer;
  }

  async #downgrade(term: Granted): Promise<Granted> {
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

  /** Makes a call that the end of the lock cancels, and so does this signal. */
  #change<T>(operation: Change, millis: number, signal?: AbortSignal): Promise<Outcome<T>> {
    const { number, outcome } = this.#port.cancellable(signal, () => this.#port.change<T>(this.#number, operation, millis));
    (this.#calls ??= new Set()).add(number);
    return outcome.finally(() => this.#calls?.delete(number));
  }

  #convert({ permit, ...fields }: Converted): Granted {
    const { permit: _permit, config: { permits: _permits, ...config }, ...last } = this.term.grant;
    const kind = permit === null ? { config } : { permit, config: { ...config, permits: READERS } };
    return (this.term = this.#present = { grant: { ...last, ...fields, ...kind } });
  }

  async #release(): Promise<void> {
    this.#end();
    this.#port.forget(this.#number);
    if (this.#loss !== undefined) {
      unreleased.unregister(this);
    }
    this.#mayHavePassedOn = this.term.mayBePassedOn === true && this.#uuid === undefined && this.#loss === undefined;
    const operation = this.#mayHavePassedOn ? "release" : "releaseOnNodes";
    const { outcome: released } = this.#outcome ? this.#port.finish(this.#number, this.#outcome) : this.#port.change(this.#number, operation);
    if (this.#isAcquiredAgain?.() === false) {
      await this.#releaseRest();
    }
    const outcome = await released;
    this.#mayHavePassedOn &&= outcome[0] === "done";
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

  /** Frees the keys that a release by the uuid has left. */
  async #releaseRest(): Promise<void> {
    const { key, uuid, also, permits, minHold } = this.term.grant.config;
    const lock = { key, uuid, also, permits, minHold: permits === undefined ? minHold : undefined };
    // Only its lease covers a minimum that the servers don't keep.
    if (lock.minHold !== undefined || performance.now() >= this.#staysUntil) {
      await this.#source.release(lock).catch(() => {});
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

  onLoss(cause: LossCause): void {
    this.#context.runInAsyncScope(() => this.#loseFor(cause));
  }

  #loseFor(cause: LossCause): void {
    if (cause === "expired" && this.#options.renew === false) {
      this.#lose("its lease ended");
    } else {
      this.#lose(REASONS[cause], causeOf(cause));
    }
  }

  #lose(reason: string, cause?: unknown): void {
    if (!this.#isEnded) {
      this.#port.watch(this.#number, undefined);
      unreleased.register(this, this.#number, this);
    }
    this.#end();
    this.#loss = lossOf(reason, String(this.term.grant.config.key), cause);
    this.#lost?.abort(this.#loss);
  }

  #end(): void {
    if (!this.#isEnded) {
      this.#context.emitDestroy();
    }
    this.#isEnded = true;
    this.#calls?.forEach((call) => this.#port.native.cancel(call));
    this.#onEnd?.();
  }
}

/** The error that a renewal over HTTP would have got. */
function causeOf(cause: LossCause): EverlockError | undefined {
  if (cause === "expired" || cause === "failed_over") {
    return new UnavailableError("unavailable", "no quorum of the servers has confirmed a renewal in time", { ambiguous: true });
  }
  return cause === "revoked" || cause === "gone" ? new NotHeldError(cause === "gone" ? "not_held" : cause, REASONS[cause]) : undefined;
}

function checkMillis(name: string, value: unknown): void {
  if (!(Number.isInteger(value) && Number(value) >= 0)) {
    throw new InvalidRequestError("invalid_request", `${name} is ${describe(value)}: it takes a whole number of milliseconds`);
  }
}
