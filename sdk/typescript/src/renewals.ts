/**
 * Decides when a lock is renewed.
 *
 * A slow renewal is not given up, but joined by another one. Its response may have arrived already, while the
 * program blocks the event loop.
 */

import { timer } from "./clock.js";

/** The lease is extended after this fraction of it. Two more attempts fit into the rest. */
const RENEW_AFTER = 1 / 3;
/** After a failure, the lease is extended again after this fraction of the remaining time. */
const RETRY_AFTER = 1 / 4;
/** Without a response, it is extended again after this fraction of the remaining time. */
const SLOW_AFTER = 1 / 2;
/** The shortest time between two renewals, in milliseconds. */
const MIN_PAUSE = 20;
/** The shortest time after which a renewal is slow, in milliseconds. */
const MIN_SLOW = 50;
/** A renewal that a caller waits for is slow after this many milliseconds, so that other servers get a turn. */
const AWAITED_SLOW = 3_000;
/** A lower `renewWithin` counts as this many milliseconds. No proxy sends one. */
const MIN_WITHIN = 100;
/** After a failure, this fraction of `renewWithin` is the limit, so that several attempts fit into a short pause. */
const RETRY_WITHIN = 1 / 2;
/** How long a release or a downgrade waits for the renewals in progress, in milliseconds. */
const FINISH_WITHIN = 500;

/** A lock to renew. Times are in milliseconds. */
export interface Renewable {
  lease(): number;
  /** Whether a caller waits for a renewal. */
  isAwaited(): boolean;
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
  readonly #cancelled = new AbortController();
  readonly #inProgress = new Set<Promise<void>>();
  #cancelTimer: () => void = () => {};
  #isStopped = false;
  /** The start of the last renewal, or else the grant, on the monotonic clock. */
  #beganAt = performance.now();

  constructor(lock: Renewable) {
    this.#lock = lock;
  }

  /** Renews the lock from now on. */
  start(): void {
    const lease = this.#lock.lease();
    this.#schedule(Math.max(Math.min(lease * RENEW_AFTER, this.#lock.remainingMs() * SLOW_AFTER), MIN_PAUSE));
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

  #schedule(wantedMs: number, withinMs: number = this.#lock.withinMs()): void {
    const delayMs = Math.min(wantedMs, Math.ceil(this.#beganAt + withinMs - performance.now()));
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
    const remainingMs = this.#lock.remainingMs();
    if (remainingMs > 0) {
      const longest = Math.min(this.#lock.withinMs(), this.#lock.isAwaited() ? AWAITED_SLOW : Infinity);
      const slowMs = Math.min(Math.max(remainingMs * SLOW_AFTER, MIN_SLOW), longest);
      const renewal: Promise<void> = this.#lock.renew(this.#cancelled.signal, slowMs).then((tookMs) => {
        this.#inProgress.delete(renewal);
        return this.#ended(tookMs);
      });
      this.#inProgress.add(renewal);
      this.#beganAt = performance.now();
      this.#schedule(slowMs);
    }
  }

  #ended(tookMs: number | undefined): void {
    if (this.#lock.isAwaited()) {
      this.#schedule(MIN_PAUSE);
    } else if (tookMs === undefined) {
      this.#schedule(Math.max(this.#lock.remainingMs() * RETRY_AFTER, MIN_PAUSE), this.#lock.withinMs() * RETRY_WITHIN);
    } else {
      this.#schedule(Math.max(this.#lock.lease() * RENEW_AFTER, MIN_PAUSE) - tookMs);
    }
  }
}
