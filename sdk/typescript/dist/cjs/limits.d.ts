/**
 * Refuses the requests that a proxy refuses, without asking one. Times are in milliseconds.
 *
 * Invariant: it accepts each request that a proxy with the same maximum lease and wait accepts.
 */
import type { ListOptions, RevokeOptions } from "./listing.js";
import type { AcquireOptions, ExtendOptions, HeldLock } from "./types.js";
/** Each method throws an `InvalidRequestError`, or does nothing. */
export declare class Limits {
    #private;
    constructor(prefix: string, maxLease?: number, maxWait?: number);
    acquire(options: AcquireOptions, uuid: string): void;
    extend(options: ExtendOptions): void;
    release(options: HeldLock): void;
    list({ prefix, cursor }: ListOptions): void;
    revoke({ key, acquisition }: RevokeOptions): void;
    key(key: string, name?: string): void;
}
/** Throws an `InvalidRequestError` unless these are the period and the retries of a job. */
export declare function checkSchedule({ period, retries }: Pick<AcquireOptions, "period" | "retries">): void;
