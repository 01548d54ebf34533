/**
 * Renews a lock at the times of `schedule.ts`.
 *
 * A slow renewal is not given up, but joined by another one. Its response may have arrived already, while the
 * program blocks the event loop.
 */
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
export declare function renewWithinOf({ renewWithin }: {
    readonly renewWithin?: unknown;
}): number;
/** The renewals of one lock. */
export declare class Renewals {
    #private;
    constructor(lock: Renewable);
    /** Renews the lock from now on. Its lease began this long ago. */
    start(ageMs: number): void;
    /** Renews the lock at once, after its `withinMs` has fallen or its time limit has moved. */
    hurry(): void;
    /** Sends no more renewals, and gives those in progress a moment to end. */
    finish(): Promise<void>;
    /** Sends no more renewals, and aborts those in progress. */
    cancel(): void;
}
