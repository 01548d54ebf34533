/**
 * One acquisition of a lock, from its grant to its release: a state machine that owns the renewals, the
 * conversions, the signal and the clean-up.
 *
 *     held ── upgrade ──▶ held        held ──▶ downgrading ──▶ held        any ── release or loss ──▶ ended
 *
 * Invariants:
 * - The lock counts as held for no longer than the server promised, from when it responded or earlier.
 * - `signal` is aborted if the lock is lost, and only then.
 * - `release` covers each kind of lock that the owner may have, and nothing follows it. Without it, only a lock that
 *   is lost gets a release, at its time limit.
 * - Each request names the latest step that a response has shown. That may be the step of a later acquire with this
 *   uuid, so `owners.ts` abandons the lock before this client sends one.
 */
import { Abort } from "./abort.js";
import { EverlockError } from "./errors.js";
import type { RunEnd } from "./jobs.js";
import { type Operations } from "./operations.js";
import { Renewals } from "./renewals.js";
import { TimeLimit } from "./time-limit.js";
import type { Reply } from "./transport.js";
import type { Abortable, AcquireOptions, Acquired, HeldLock } from "./types.js";
import { type Validity } from "./validity.js";
/** How a lock is held. Times are in milliseconds. */
export interface HoldOptions {
    readonly renew: boolean;
    /** The lease of renewals. */
    readonly lease: number;
    /** Whether the proxy has chosen that lease. */
    readonly hasChosenLease: boolean;
    /** The lock stays for this long. Unless the server keeps it, its first lease is at least as long. */
    readonly minHold: number;
    /** The lock is not renewed after this time. */
    readonly maxHold: number;
    /** Whether this client has made up the uuid, so that no other acquisition has it. */
    readonly hasOwnUuid: boolean;
    readonly onReleaseFailure: ((error: EverlockError) => void) | undefined;
}
/** The time from one grant to the next conversion. */
export interface Term {
    readonly grant: Acquired;
    readonly lock: HeldLock;
    /** Aborted when the lock is converted, released or lost. */
    readonly over: Abort;
    readonly renewals: Renewals;
    /** Whether the owner has begun an acquire that is not a part of this term. */
    readonly isAcquiredAgain: () => boolean;
    step: string | undefined;
    validity: Validity;
    /** How much longer than the validity the servers keep the lock, in milliseconds. */
    reserve: number;
    /** The longest time between two renewals that the server allows, in milliseconds. */
    renewWithin: number;
    /** The kind of lock that the owner may have instead, after a conversion that has not succeeded here. */
    perhaps?: HeldLock;
}
/** One acquisition. Its methods that take a term work only with the present one. */
export declare class Hold {
    #private;
    constructor(operations: Operations, granted: Reply<Acquired>, options: HoldOptions, limit: TimeLimit | undefined);
    /** The present term, or the last one. */
    get term(): Term;
    /** Aborted when the lock is lost. */
    get signal(): AbortSignal;
    /** The milliseconds for which the lock is still held in this term. */
    remainingMs(term: Term): number;
    /** Extends the lease to at least this time from now. */
    extend(term: Term, lease: number, { signal }: Abortable): Promise<void>;
    /** Moves the time limit to this time from now, and waits for an extension that confirms it. */
    setTimeLimit(term: Term, time: number, { signal }: Abortable): Promise<void>;
    /** Makes the reader the writer. If this fails, the reader goes on: a lock that the server has granted covers it. */
    upgrade(term: Term, options: Pick<AcquireOptions, "wait" | "signal">): Promise<Term>;
    /** Makes the writer a reader. If this fails, the lock is released. */
    downgrade(term: Term): Promise<Term>;
    /** For a job: sets what its release records, unless the lock is lost. */
    setOutcome(outcome: RunEnd["outcome"]): void;
    /** Ends the acquisition, whatever its term. Further calls return the same promise. */
    release(): Promise<void>;
    /** Like `release`, but reports an error instead of rejecting. */
    dispose(): Promise<void>;
    /** Marks the lock as lost, unless it has ended. */
    lose(reason: string): void;
    /** Like `lose`, and sends no release afterwards. */
    abandon(reason: string): void;
    /** Sets the function that is called when the lock is released or lost. */
    onEnd(callback: () => void): void;
}
