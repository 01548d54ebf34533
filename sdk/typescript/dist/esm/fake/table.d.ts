/**
 * The holders and waiters of the test double.
 *
 * It uses only `Date` and `setTimeout`, which all fake timers replace. No timer repeats, so a test can run them all.
 */
import { type EverlockError } from "../errors.js";
import type { AcquireOptions, HeldLock } from "../types.js";
import { Runs } from "./runs.js";
/** An owner that has one key. Times are those of `Date.now()`. */
export interface Holder {
    readonly key: string;
    readonly uuid: string;
    readonly since: number;
    lease: number;
    /** The keys of one acquire share it. A later acquire with the same uuid replaces it. */
    lost: AbortController;
    readonly firstStep: number;
    step: number;
    staysUntil: number;
    token: number;
    /** Undefined if it holds the lock alone. */
    permits: number | undefined;
    permitNumbers: number[];
    isUpgradable: boolean;
    /** Whether only its minimum hold is left. */
    isFinished: boolean;
    isRevoked: boolean;
    /** `Infinity` while it is renewed without a limit. */
    endsAt: number;
    /** The time limit, if it has one. */
    limitAt?: number | undefined;
    cancelTimer?: (() => void) | undefined;
}
/** Those of one acquire, beginning with that of its `key`. */
export type Holders = readonly [Holder, ...Holder[]];
/** The time until a key is free, unless it is renewed or released. */
export declare function remainingOf({ endsAt, staysUntil, lease, isFinished }: Holder): number;
/** The part of the owner after its `#`. */
export declare function noteOf({ uuid }: Holder): string | null;
/** The locks of one test double. */
export declare class Table {
    #private;
    /** After a change of these two, call `wake`. */
    readonly busy: Set<string>;
    isUnavailable: boolean;
    readonly runs: Runs;
    /** Throws if a request would not be served. */
    admit({ key, signal }: Partial<Pick<AcquireOptions, "key" | "signal">>): void;
    /** The holders of a key, or all. A test may have moved the clock without running timers, so it ends leases first. */
    holders(key?: string): Holder[];
    /** The requests that wait for a key. */
    waiters(key: string): AcquireOptions[];
    /** A new token or step. */
    nextNumber(): number;
    /** The holder of a key with the uuid, the kind and the step of this lock. */
    owned(key: string, lock: HeldLock): Holder | undefined;
    /** The error for a key without the holder that a request has named. */
    notHeld(key: string): EverlockError;
    /** Waits for a lock, or for its conversion. It then lasts for `lastsMs`, at least. */
    take(options: AcquireOptions, uuid: string, lastsMs: number, lost?: AbortController, timeLimit?: number): Promise<Holders>;
    /** Makes a lease last until this time at least, or until its time limit. */
    extendTo(holder: Holder, endsAt: number): void;
    /** Sets the end of a lease. */
    endAt(holder: Holder, endsAt: number): void;
    /** Ends a holder's work. Its lock stays until the given time. */
    finish(holder: Holder, staysUntil: number): void;
    /** Like `finish`, and tells a holder that still works. */
    lose(holder: Holder, reason: string, staysUntil?: number): void;
    /** Tells a holder that still works, whose lock stays until its release or the end of its lease. */
    revoke(holder: Holder): void;
    /** Lets each waiter try again. */
    wake(): void;
}
/** The keys of a request, each once. */
export declare function keysOf({ key, also }: Pick<HeldLock, "key" | "also">): string[];
/** Throws if one of these holders is revoked. */
export declare function checkUnrevoked(holders: readonly Holder[]): void;
/** Aborts the signal of an acquisition. */
export declare function tell({ lost, key }: Pick<Holder, "lost" | "key">, reason: string): void;
