/** The lease of a lock whose caller has chosen none. Times are in milliseconds. */

import { isGiven } from "./names.js";
import type { LockOptions } from "./types.js";

/** The server's default for `lease`. A proxy raises it for a lock that is renewed, if its servers need that. */
export const DEFAULT_LEASE = 10_000;
/** No deployment allows a longer lease. */
export const LONGEST_LEASE = 604_800_000;

/** Shortens a default lease, so that it outlasts the rest of a maximum hold by `DEFAULT_LEASE` at most. */
export function withinMaxHold(lease: number, rest: number): number {
  return Math.min(lease, Math.floor(Math.max(rest, 0)) + DEFAULT_LEASE);
}

/** The longest first lease that the proxy may choose for this lock, or `undefined` if it has no choice. */
export function leaseUpToOf({ lease, renew = true, maxHold, timeLimit }: LockOptions): number | undefined {
  return renew && !isGiven(lease) ? Math.min(withinMaxHold(LONGEST_LEASE, maxHold ?? Infinity), timeLimit ?? Infinity) : undefined;
}
