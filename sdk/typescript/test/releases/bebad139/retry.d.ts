import { EverlockError } from "./errors.js";
export interface RetryOptions {
    readonly attempts?: number;
    readonly baseDelayMs?: number;
    readonly maxDelayMs?: number;
    readonly maxRetryAfterMs?: number;
}
export type RetryPolicy = Required<RetryOptions>;
export interface Deadline {
    left(): number;
    readonly proxies: number;
}
export declare function retryPolicy(options: RetryOptions | false | undefined): RetryPolicy;
export declare function isTransient(error: unknown): error is EverlockError;
export declare function retrying<T>(policy: RetryPolicy, signal: AbortSignal | undefined, mayRetry: (error: unknown) => error is EverlockError, send: (retry: number) => Promise<T>, deadline?: Deadline): Promise<T>;
