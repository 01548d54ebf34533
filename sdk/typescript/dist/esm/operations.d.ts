/**
 * Acquires, extends and releases locks, with retries.
 *
 * Invariants: a lock that was acquired without the caller's knowledge is released in the background, but only
 * if this client has generated its uuid. With another uuid, the request may have been a repetition or a
 * conversion, or be followed by one. A release is sent even if the caller gave up. Time that was asked for with
 * `extendBy` is added only once. Releases that no caller waits for keep the process alive for one spell at most.
 */
import { type RunEnd } from "./jobs.js";
import type { ListOptions, ListResponse, RevokeOptions, RevokeResponse } from "./listing.js";
import { Releases } from "./releases.js";
import { type RetryPolicy } from "./retry.js";
import { type Reply, type Target } from "./transport.js";
import type { AcquireOptions, Acquired, ExtendOptions, Extended, HeldLock, Released, ReleaseOptions, StatusOptions, StatusResponse } from "./types.js";
import { waitFor } from "./waiting.js";
import type { Warnings } from "./warnings.js";
/** The times of an extension that is not repeated, in milliseconds. */
interface Once {
    readonly timeoutMs: number;
    /** After this time without a response, other requests use the next server. */
    readonly slowMs: number;
}
/** The lock operations of one client. */
export declare class Operations {
    #private;
    readonly releases: Releases;
    constructor(target: Target, retry: RetryPolicy, timeoutMs: number, prefix: string, warnings: Warnings);
    /** Acquires a lock for this uuid, which is new unless the options have one. `waiting` decides which requests it sends. */
    acquire(options: AcquireOptions, uuid: string, waiting?: typeof waitFor): Promise<Reply<Acquired>>;
    /** Upgrades or downgrades a lock, also if the owner has a later step. Whatever the outcome, it releases nothing. */
    convert(options: AcquireOptions & HeldLock, step: () => string | undefined): Promise<Reply<Acquired>>;
    /** How many requests a caller waits for, and for how long in all. One proxy gets two: its connection may be stale. */
    get patience(): {
        tries: number;
        timeoutMs: number;
    };
    /** Extends a lock. With `leaseNow`, each repetition asks for the lease that suits its time. */
    extend(options: ExtendOptions, once?: Once, leaseNow?: () => number): Promise<Reply<Extended>>;
    /** Extends a lock that was just granted. Returns the grant as it is then. */
    prolong(granted: Reply<Acquired>, lease: number, signal?: AbortSignal): Promise<Reply<Acquired>>;
    /** Releases a lock. The signal ends the caller's wait for the response. The release then goes on for one spell. */
    release(options: ReleaseOptions): Promise<Released>;
    /** Releases a lock, also if the owner has a later step. The caller must have it tracked in `releases`. */
    releaseLatest(lock: HeldLock & RunEnd): Promise<void>;
    /** Reads the state of a lock. */
    status({ key, signal }: StatusOptions): Promise<StatusResponse>;
    /** Reads a page of the held locks. */
    list({ prefix, cursor, leftovers, signal }: ListOptions): Promise<ListResponse>;
    /** Revokes a lock. */
    revoke({ key, acquisition, signal }: RevokeOptions): Promise<RevokeResponse>;
    /**
     * Releases, in the background, a lock that may have been acquired with a uuid of this client.
     *
     * @param unclearUntil - The time on the monotonic clock until which a request may still wait for the lock.
     */
    undo(held: HeldLock, unclearUntil?: number): void;
    /** Repeats a release in the background, for up to this time. It must have a step, or a uuid of this client. */
    repeatRelease(lock: HeldLock & RunEnd, withinMs: number): void;
    /** Waits like `settled`, and then gives up the releases that are left in the background. */
    close(): Promise<void>;
}
/** Says how long a lock may stay. */
export declare function endsWithin(millis: number): string;
/** Throws unless all numbers are finite. JSON would turn the others into `null`, and the server `null` into the default. */
export declare function checkFinite(fields: object): void;
/** Without the other options, which may contain the `config` of an acquire. */
export declare function heldLock(lock: HeldLock): HeldLock;
/** Like {@link heldLock}, with the end of a job's run. */
export declare function releasedLock(lock: HeldLock & RunEnd): HeldLock & RunEnd;
/**
 * The step that a call names. A program that knows no steps may pass the whole response to its acquire. That step is
 * outdated after the first extension, unless the program passes on those responses, too.
 */
export declare function stepOf(options: Pick<HeldLock, "step">): string | undefined;
export {};
