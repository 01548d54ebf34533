/** Refuses the requests that every proxy refuses, whatever its settings. Times are in milliseconds. */
import type { ListOptions, RevokeOptions } from "../listing.js";
import type { AcquireOptions, ExtendOptions, HeldLock } from "../types.js";
/** The highest maximum lease that a proxy can have. */
export declare const MAX_LEASE: number;
/** Each method throws an `InvalidRequestError`, or does nothing. */
export declare class Limits {
    #private;
    constructor(prefix: string);
    acquire(options: AcquireOptions, uuid: string): void;
    extend(options: ExtendOptions): void;
    release(options: HeldLock): void;
    list({ prefix, cursor }: ListOptions): void;
    revoke({ key, acquisition }: RevokeOptions): void;
    key(key: string, name?: string): void;
}
