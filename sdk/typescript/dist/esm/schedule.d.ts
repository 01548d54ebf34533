/**
 * When a lock is renewed, and what its time limit means for its leases. All clients follow the same rules:
 * testing/scenarios/renewals.json has their cases.
 *
 * The functions read no clock. Times are in milliseconds.
 */
/** The server's minimum for `lease`. */
export declare const MIN_LEASE = 10;
/** The shortest time between two renewals. */
export declare const MIN_PAUSE = 5;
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
export declare function nextRenewal(after: Outcome, { lease, left, took, within }: Pace): number;
/**
 * Shortens a lease to the limit. It still covers the validity and its reserve for clock drift, since a server that has
 * lost the lock stores it again for this lease.
 */
export declare function cutLease({ lease, left, untilLimit }: Limited, reserve: number): number;
/** Whether the shortest lease would outlast both the limit and the validity. */
export declare function isTooNear({ left, untilLimit }: Omit<Limited, "lease">): boolean;
/**
 * The time until a lost lock is released: a request that the servers have executed late keeps it beyond its limit.
 * It is `undefined` if no lease reaches the limit.
 */
export declare function releaseAfter({ lease, left, untilLimit }: Limited): number | undefined;
