/**
 * Reads the time and waits.
 *
 * Elapsed time is measured with two clocks, and the larger result counts: the monotonic clock may
 * stop while the machine is suspended, and the wall clock may be set back. So a lock may count as
 * expired too early, but never too late.
 */

import { onAbort } from "./abort.js";

/** A point in time on both clocks. */
export interface Moment {
  readonly monotonic: number;
  readonly wall: number;
}

/** The longest delay that `setTimeout` accepts. */
export const MAX_DELAY: number = 2 ** 31 - 1;

/** The present. */
export function now(): Moment {
  return { monotonic: performance.now(), wall: Date.now() };
}

/** Milliseconds since a moment. */
export function elapsedSince(moment: Moment): number {
  return Math.max(performance.now() - moment.monotonic, Date.now() - moment.wall, 0);
}

/**
 * Calls back after a delay, and returns a function that cancels this.
 *
 * @param keepsAlive - Whether a process without other work waits for the timer.
 */
export function timer(delayMs: number, keepsAlive: boolean, callback: () => void): () => void {
  const handle: unknown = setTimeout(callback, Math.min(Math.max(delayMs, 0), MAX_DELAY));
  if (!keepsAlive && typeof handle === "object" && handle !== null && "unref" in handle) {
    (handle as { unref(): void }).unref();
  }
  return () => {
    clearTimeout(handle as number);
  };
}

/** Waits. Rejects with the signal's reason if the signal is aborted. */
export async function sleep(delayMs: number, signal?: AbortSignal, keepsAlive = true): Promise<void> {
  let cancel = (): void => {};
  const delay = new Promise<void>((resolve) => {
    cancel = timer(delayMs, keepsAlive, resolve);
  });
  await untilAborted(delay, signal).finally(cancel);
}

/** Waits for a promise for up to this time, and keeps the process alive meanwhile. Returns whether it has settled. */
export function endsInTime(promise: Promise<unknown>, withinMs: number): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = timer(withinMs, true, () => resolve(false));
    const end = (): void => {
      cancel();
      resolve(true);
    };
    promise.then(end, end);
  });
}

/** Settles like the promise, or rejects with the signal's reason as soon as the signal is aborted. */
export function untilAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) {
    return promise;
  }
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      reject(signal.reason);
    };
    promise.then(resolve, reject).finally(onAbort(signal, abort));
    if (signal.aborted) {
      abort();
    }
  });
}
