/**
 * Renews a lock at the times of `schedule.ts`.
 *
 * A slow renewal is not given up, but joined by another one. Its response may have arrived already, while the
 * program blocks the event loop.
 */

import { Abort } from "./abort.js";
import { timer } from "./clock.js";
import { MIN_PAUSE, type Outcome, nextRenewal } from "./schedule.js";

/** The time between two renewals while a caller waits for one, in milliseconds. */
const AWAITED_PAUSE = 20;
/** A lower `renewWithin` counts as this many milliseconds. No proxy sends one. */
const MIN_WITHIN = 100;
/** How long a release or a downgrade waits for the renewals in progress, in milliseconds. */
const FINISH_WITHIN = 500;

/** A lock to renew. Times are in milliseconds. */
export interface Renewable {
  lease(): number;
  /** Whether a caller waits for a renewal. */
  isAwaited(): boolean;
  /** Whether its lease reaches its time limit. */
  isAtLimit(): boolean;
  /** The time for which the lock is valid, or 0 if it must not be renewed any more. */
  remainingMs(): number;
  /** The longest time between the starts of two renewals. */
  withinMs(): number;
  /** Sends one renewal. Resolves with the time that it took, or with `undefined` if another must follow soon. */
  renew(signal: AbortSignal, slowMs: number): Promise<number | undefined>;
}

/** The longest time between the starts of two renewals that a response allows, in milliseconds. */
export function renewWithinOf({ renewWithin }: { readonly renewWithin?: unknown }): number {
  return typeof renewWithin === "number" && renewWithin > 0 ? Math.max(renewWithin, MIN_WITHIN) : Infinity;
}

/** The renewals of one lock. */
export class Renewals {
  readonly #lock: Renewable;
  readonly #cancelled = new Abort();
  readonly #inProgress = new Set<Promise<void>>();
  #cancelTimer: () => void = () => {};
  #isStopped = false;
  /** The start of the last renewal on the monotonic clock. */
  #beganAt = 0;
  /** When a renewal has last followed a late response at once, on the same clock. */
  #caughtUpAt = 0;

  constructor(lock: Renewable) {
    this.#lock = lock;
  }

  /** Renews the lock from now on. Its lease began this long ago. */
  start(ageMs: number): void {
    this.#schedule(this.#next("success", ageMs));
  }

  /** Renews the lock at once, after its `withinMs` has fallen or its time limit has moved. */
  hurry(): void {
    this.#schedule(0);
  }

  /** Sends no more renewals, and gives those in progress a moment to end. */
  async finish(): Promise<void> {
    this.#stop();
    if (this.#inProgress.size > 0) {
      const cancelTimeout = timer(FINISH_WITHIN, true, () => this.cancel());
      await Promise.all(this.#inProgress).finally(cancelTimeout);
    }
  }

  /** Sends no more renewals, and aborts those in progress. */
  cancel(): void {
    this.#stop();
    this.#cancelled.abort();
  }

  #stop(): void {
    this.#isStopped = true;
    this.#cancelTimer();
  }

  #next(after: Outcome, took: number): number {
    const lock = this.#lock;
    return nextRenewal(after, { lease: lock.lease(), left: lock.remainingMs(), took, within: lock.withinMs() });
  }

  #schedule(delayMs: number): void {
    this.#cancelTimer();
    if (this.#isStopped) {
      return;
    }
    if (delayMs > 0) {
      this.#cancelTimer = timer(delayMs, false, () => this.#renew());
    } else {
      // A timer would cost another turn of the event loop.
      this.#renew();
    }
  }

  #renew(): void {
    if (this.#lock.remainingMs() > 0) {
      const slowMs = this.#next(this.#lock.isAwaited() ? "awaited silence" : "silence", 0);
      const beganAt = performance.now();
      const renewal: Promise<void> = this.#lock.renew(this.#cancelled.signal, slowMs).then((tookMs) => {
        this.#inProgress.delete(renewal);
        return this.#ended(beganAt, tookMs);
      });
      this.#inProgress.add(renewal);
      this.#beganAt = beganAt;
      this.#schedule(slowMs);
    }
  }

  #ended(beganAt: number, tookMs: number | undefined): void {
    if (this.#lock.isAwaited()) {
      this.#schedule(AWAITED_PAUSE);
    } else if (tookMs === undefined) {
      this.#schedule(this.#next("failure", performance.now() - this.#beganAt));
    } else {
      const delayMs = this.#next(this.#lock.isAtLimit() ? "success at the limit" : "success", tookMs);
      // If the program blocks the event loop, even the shortest pause costs a turn, and a new connection needs two more.
      // Of the responses that were under way together, only one skips the pause, so that the requests don't multiply.
      const catchesUp = delayMs === MIN_PAUSE && tookMs >= MIN_PAUSE && beganAt >= this.#caughtUpAt;
      if (catchesUp) {
        this.#caughtUpAt = performance.now();
      }
      this.#schedule(catchesUp ? 0 : delayMs);
    }
  }
}
