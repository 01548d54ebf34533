/** The grants and errors of the test double, with the fields that a proxy sends. */
import type { ErrorCode, EverlockError } from "../errors.js";
import type { AcquireConfig, AcquireOptions, Acquired } from "../types.js";
import type { Holders } from "./table.js";
/** An error with a body, which `softFail` returns. */
export declare function refusal(kind: typeof EverlockError, code: ErrorCode, reason: string, key?: string, fields?: {
    readonly retryAfter?: number;
    readonly [field: string]: unknown;
}): EverlockError;
/** The lease of a request, without its minimum hold. The default for renewed locks is that of a proxy with `--dev`. */
export declare function leaseOf(options: AcquireOptions): number;
/** The minimum hold with which a lock begins. */
export declare function minHoldOf({ minHold, period, retries }: AcquireOptions): number;
/** The options with their defaults. */
export declare function configOf(options: AcquireOptions, uuid: string): AcquireConfig;
/** The result of the acquire that has made these holders. */
export declare function grantOf(holders: Holders, options: AcquireOptions): Acquired;
