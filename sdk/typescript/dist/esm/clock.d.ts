/**
 * Reads the time and waits.
 *
 * Elapsed time is measured with two clocks, and the larger result counts: the monotonic clock may
 * stop while the machine is suspended, and the wall clock may be set back. So a lock may count as
 * expired too early, but never too late.
 */
/** A point in time on both clocks. */
export interface Moment {
    readonly monotonic: number;
    readonly wall: number;
}
/** The longest delay that `setTimeout` accepts. */
export declare const MAX_DELAY: number;
/** The present. */
export declare function now(): Moment;
/** Milliseconds since a moment. */
export declare function elapsedSince(moment: Moment): number;
/**
 * Calls back after a delay, and returns a function that cancels this.
 *
 * @param keepsAlive - Whether a process without other work waits for the timer.
 */
export declare function timer(delayMs: number, keepsAlive: boolean, callback: () => void): () => void;
/** Waits. Rejects with the signal's reason if the signal is aborted. */
export declare function sleep(delayMs: number, signal?: AbortSignal, keepsAlive?: boolean): Promise<void>;
/** Waits for a promise for up to this time, and keeps the process alive meanwhile. Returns whether it has settled. */
export declare function endsInTime(promise: Promise<unknown>, withinMs: number): Promise<boolean>;
/** Settles like the promise, or rejects with the signal's reason as soon as the signal is aborted. */
export declare function untilAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T>;
