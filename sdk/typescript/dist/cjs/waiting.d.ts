/**
 * Waits for a lock: decides which requests make up one acquire.
 *
 * An acquire with `wait`, and without `retryAttempts`, lasts through outages. It is split into requests that
 * load balancers and the server accept. Each continues in the place of the last one.
 */
import { type RetryPolicy } from "./retry.js";
import { type Reply } from "./transport.js";
import type { AcquireOptions, Acquired } from "./types.js";
/** The fields of a request that differ from the options. */
export type Part = Pick<AcquireOptions, "wait" | "standby" | "keepPlace" | "place" | "keepPrecedence" | "precedence">;
/** Sends one request, which waits for up to `waitMs`. */
export type Send = (part: Part, waitMs: number) => Promise<Reply<Acquired>>;
/** Sends requests until one is granted, or the wait is over. */
export declare function waitFor(options: AcquireOptions, policy: RetryPolicy, proxies: number, send: Send): Promise<Reply<Acquired>>;
/**
 * Sends requests until the run of a job begins, or is skipped. The client decides how long that outlasts an outage, since
 * no proxy may answer. The proxy decides how long it stands by for a retry.
 */
export declare function waitForRun({ period, signal }: AcquireOptions, policy: RetryPolicy, proxies: number, send: Send): Promise<Reply<Acquired>>;
/** The longest time that an acquire waits for its lock, by the server's defaults. */
export declare function longestWaitOf({ wait, retryAttempts, retryDelay, retryJitter }: AcquireOptions): number;
