/**
 * When a lock is renewed, and what its time limit means for its leases. All clients follow the same rules:
 * testing/scenarios/renewals.json has their cases.
 *
 * The functions read no clock. Times are in milliseconds.
 */

/** The server's minimum for `lease`. */
export const MIN_LEASE = 10;
/** The shortest time between two renewals. */
export const MIN_PAUSE = 5;
/** The longest pause after a failure. With it, one failure leaves enough validity for an outage. */
const MAX_RETRY = 1_500;
/** The shortest time after which a renewal is slow. */
const MIN_SLOW = 50;
/** A renewal that a caller waits for is slow after this time, so that other servers get a turn. */
const AWAITED_SLOW = 3_000;

/** What has become of the last request. Silence is planned for when the request is sent. */
export type Outcome = "success" | "success at the limit" | "failure" | "silence" | "awaited silence";

/** What the next renewal depends on. */
export interface Pace {
  readonly lease: number;
  /** The rest of the validity. */
  readonly left: number;
  /** The time since the last request began. */
  readonly took: number;
  /** The longest time between the starts of two renewals that the server allows. */
  readonly within: number;
}

/** A lock with a time limit. */
export interface Limited {
  readonly lease: number;
  /** The rest of the validity. */
  readonly left: number;
  /** It is negative after the limit. */
  readonly untilLimit: number;
}

/** The time until the next renewal. */
export function nextRenewal(after: Outcome, { lease, left, took, within }: Pace): number {
  switch (after) {
    case "success":
      return Math.max(Math.min((left + took) / 3 - took, lease / 3 - took, within - took), MIN_PAUSE);
    case "success at the limit":
      // Further renewals gain no time. They notice a revocation, and store the lock again after a restart.
      return Math.max(Math.min(lease / 3, within) - took, MIN_PAUSE);
    case "failure":
      // Several attempts must fit into a short pause.
      return Math.max(Math.min(left / 4, MAX_RETRY, within / 2 - took), MIN_PAUSE);
    case "silence":
      return Math.min(Math.max(left / 3, MIN_SLOW), within);
    case "awaited silence":
      return Math.min(Math.max(left / 3, MIN_SLOW), within, AWAITED_SLOW);
  }
}

/**
 * Shortens a lease to the limit. It still covers the validity and its reserve for clock drift, since a server that has
 * lost the lock stores it again for this lease.
 */
export function cutLease({ lease, left, untilLimit }: Limited, reserve: number): number {
  return Math.min(Math.max(Math.floor(Math.max(untilLimit, left + reserve)), MIN_LEASE), lease);
}

/** Whether the shortest lease would outlast both the limit and the validity. */
export function isTooNear({ left, untilLimit }: Omit<Limited, "lease">): boolean {
  return Math.max(untilLimit, left) < MIN_LEASE;
}

/**
 * The time until a lost lock is released: a request that the servers have executed late keeps it beyond its limit.
 * It is `undefined` if no lease reaches the limit.
 */
export function releaseAfter({ lease, left, untilLimit }: Limited): number | undefined {
  return untilLimit > lease ? undefined : Math.max(untilLimit, left, 0);
}
