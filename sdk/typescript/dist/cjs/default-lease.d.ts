/** The lease of a lock whose caller has chosen none. Times are in milliseconds. */
import type { LockOptions } from "./types.js";
/** The server's default for `lease`. A proxy raises it for a lock that is renewed, if its servers need that. */
export declare const DEFAULT_LEASE = 10000;
/** No deployment allows a longer lease. */
export declare const LONGEST_LEASE = 604800000;
/** Shortens a default lease, so that it outlasts the rest of a maximum hold by `DEFAULT_LEASE` at most. */
export declare function withinMaxHold(lease: number, rest: number): number;
/** The longest first lease that the proxy may choose for this lock, or `undefined` if it has no choice. */
export declare function leaseUpToOf({ lease, renew, maxHold, timeLimit }: LockOptions): number | undefined;
