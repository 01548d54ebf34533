/** The time for which a lock is valid after a response. */
import { type Moment } from "./clock.js";
import type { Reply } from "./transport.js";
/** The end of a lock: so many milliseconds after a moment. */
export interface Validity {
    readonly since: Moment;
    readonly millis: number;
}
/**
 * The validity of a lock after a response. The server counts it from when it responded; how long the
 * response then took is unknown. So it is counted from when the request was sent, plus the time that
 * the server says it needed.
 *
 * @param longest - The most that counts of it, from now.
 */
export declare function validityOf(reply: Reply<{
    validity?: number;
}>, lease: number, longest?: number): Validity;
/** When the server has answered, on the monotonic clock. It is the present if a load balancer has removed that time. */
export declare function answeredAt({ sentAt, handledMs }: Reply<unknown>): number;
/**
 * How much longer than the validity of a response the servers keep the lock, if the lease began at this point of the
 * monotonic clock. It is `undefined` if the response is about a longer lease than the requested one.
 */
export declare function reserveOf(reply: Reply<{
    validity?: number;
}>, lease: number, began: number): number | undefined;
/** How much of a lease is used up, if its validity has this rest. */
export declare function ageOf(lease: number, left: number): number;
/** The milliseconds until a validity ends. */
export declare function remaining({ since, millis }: Validity): number;
