/**
 * The time limit of a held lock, and the calls that wait for the servers to confirm its moves.
 *
 * Times are in milliseconds, and points in time are on the monotonic clock.
 */
import { LockLostError } from "./errors.js";
import type { LockOptions } from "./types.js";
/** The reason of a loss. */
export declare const REACHED = "it has reached its time limit";
/** What one extension asks for. */
export interface Plan {
    readonly lease: number;
    /** The limit if the lease reaches it. */
    readonly covers: number;
    /** The number of moves so far. An extension confirms only these. */
    readonly moves: number;
}
/** Throws unless a lock with these options can have this limit. `minimum` is the name of its `minHold`. */
export declare function checkTimeLimit(limit: number, { minHold, maxHold }: Pick<LockOptions, "minHold" | "maxHold">, minimum: string): void;
/** The maximum lease, if the server has refused a longer one. */
export declare function maxLeaseOf(error: unknown): number | undefined;
/** Says in the error of a renewal what has become of the limit. The background renewal keeps its own error. */
export declare function unconfirmed(error: unknown): unknown;
/** The error for a lock that was lost for this reason. */
export declare function lossOf(reason: string, key: string, cause?: unknown): LockLostError;
/** The limit of one acquisition. It stays through its conversions. */
export declare class TimeLimit {
    #private;
    /** The grant covers a limit that is no longer than the lease. */
    constructor(end: number, isCovered: boolean);
    /** The time until the limit, which may be negative. */
    get rest(): number;
    /** Whether a call waits for a renewal. */
    get isAwaited(): boolean;
    /** Moves the limit to this time from now. */
    move(time: number): void;
    /**
     * Waits for a renewal that begins after the last move. Rejects after so many failures, after the timeout, when the
     * term is `over`, or with the caller's signal.
     */
    confirmation(tries: number, timeoutMs: number, over: AbortSignal, signal: AbortSignal | undefined): Promise<void>;
    /** Shortens a lease to the limit, for a lock with this rest of its validity and this reserve for clock drift. */
    plan(lease: number, left: number, reserve: number): Plan;
    /** Whether the limit has moved since this plan was made. */
    hasMovedSince({ moves }: Plan): boolean;
    /** Whether the shortest lease would outlast both the limit and the validity. */
    isTooNear(left: number): boolean;
    /** Whether a validity with this end lacks nothing but the reserve for clock drift. Sums of times are not exact. */
    isReachedAt(validUntil: number): boolean;
    /** Answers the calls that this extension confirms. */
    succeeded({ covers, moves }: Plan): void;
    /** Answers the calls that have had their last try with this renewal. */
    failed({ moves }: Plan, error: unknown): void;
}
