/**
 * The holders and waiters of the test double.
 *
 * It uses only `Date` and `setTimeout`, which all fake timers replace. No timer repeats, so a test can run them all.
 */
import { type ErrorCode, type EverlockError } from "../errors.js";
import type { AcquireOptions, HeldLock } from "../types.js";
/** The number of permits that stands for a read lock. */
export declare const READERS = 10000;
/** An owner that has a lock. Times are those of `Date.now()`. */
export interface Holder {
    readonly keys: readonly string[];
    readonly uuid: string;
    readonly since: number;
    readonly staysUntil: number;
    readonly lost: AbortController;
    token: number;
    /** Undefined if it holds the lock alone. */
    permits: number | undefined;
    permitNumbers: number[];
    isUpgradable: boolean;
    /** Whether only its minimum hold is left. */
    isFinished: boolean;
    endsAt: number;
    cancelTimer?: (() => void) | undefined;
}
/** An error with a body, which `softFail` returns. */
export declare function refusal(kind: typeof EverlockError, code: ErrorCode, reason: string, key?: string): EverlockError;
/** The locks of one test double. */
export declare class Table {
    #private;
    /** After a change of these two, call `wake`. */
    readonly busy: Set<string>;
    isUnavailable: boolean;
    /** Throws if a request would not be served. */
    admit({ key, signal }: Partial<Pick<AcquireOptions, "key" | "signal">>): void;
    /** The holders of a key, or all. A test may have moved the clock without running timers, so it ends leases first. */
    holders(key?: string): Holder[];
    /** The requests that wait for a key. */
    waiters(key: string): AcquireOptions[];
    /** The holder with this uuid. Throws a `NotHeldError` without one. */
    owned({ key, uuid }: HeldLock): Holder;
    /** Waits for a lock, or for its conversion. It then lasts for `lastsMs`, at least. */
    take(options: AcquireOptions, uuid: string, lastsMs: number): Promise<Holder>;
    /** Sets the end of a lease. */
    endAt(holder: Holder, endsAt: number): void;
    /** Ends a holder's work. Its lock stays until the given time. */
    finish(holder: Holder, staysUntil: number): void;
    /** Like `finish`, and tells a holder that still works. */
    lose(holder: Holder, reason: string, staysUntil?: number): void;
    /** Lets each waiter try again. */
    wake(): void;
}
