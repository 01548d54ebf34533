/** Sends failed requests again. */
import { EverlockError } from "./errors.js";
/** How failed requests are sent again. */
export interface RetryOptions {
    /** The number of retries after the first request. Default 3. */
    readonly attempts?: number;
    /** Milliseconds before the first retry. The delay doubles with each retry. Default 100. */
    readonly baseDelayMs?: number;
    /** The longest delay in milliseconds, apart from a `Retry-After`. Default 2000. */
    readonly maxDelayMs?: number;
    /** After a longer `Retry-After`, in milliseconds, the error is thrown at once. Default 30000. */
    readonly maxRetryAfterMs?: number;
}
/** {@link RetryOptions} with all defaults. */
export type RetryPolicy = Required<RetryOptions>;
/** Retries may begin this long after a wait has ended, so that a single attempt outlasts a lost response. */
export declare const GRACE = 1500;
/** The end of a wait, which also ends its retries. */
export interface Deadline {
    /** The milliseconds until then; negative after it. */
    left(): number;
    /** The number of proxies. Each gets a request, however late it is. */
    readonly proxies: number;
}
/** Adds the defaults. */
export declare function retryPolicy(options: RetryOptions | false | undefined): RetryPolicy;
/** Whether a request that can be repeated safely may succeed next time. */
export declare function isTransient(error: unknown): error is EverlockError;
/**
 * Repeats a request until it succeeds, `mayRetry` refuses, or the retries or the time are used up.
 *
 * @param send - Sends the request; gets the number of earlier requests.
 * @param keepsAlive - Whether a process without other work waits for the next retry.
 */
export declare function retrying<T>(policy: RetryPolicy, signal: AbortSignal | undefined, mayRetry: (error: unknown) => error is EverlockError, send: (retry: number) => Promise<T>, deadline?: Deadline, keepsAlive?: boolean): Promise<T>;
