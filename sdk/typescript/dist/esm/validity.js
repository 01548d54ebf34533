/** The time for which a lock is valid after a response. */
import { elapsedSince } from "./clock.js";
/** The fraction of a lease that is reserved for clock drift if the server does not send `validity`. */
const DRIFT = 0.01;
/**
 * The validity of a lock after a response. The server counts it from when it responded; how long the
 * response then took is unknown. So it is counted from when the request was sent, plus the time that
 * the server says it needed.
 *
 * @param longest - The most that counts of it, from now.
 */
export function validityOf(reply, lease, longest = Infinity) {
    const { body, sentAt, handledMs = 0 } = reply;
    const [validity, elapsed] = [body.validity ?? lease * (1 - DRIFT), elapsedSince(sentAt)];
    return { since: sentAt, millis: Math.min(validity + Math.min(handledMs, elapsed), elapsed + longest) };
}
/** When the server has answered, on the monotonic clock. It is the present if a load balancer has removed that time. */
export function answeredAt({ sentAt, handledMs = Infinity }) {
    return Math.min(sentAt.monotonic + handledMs, performance.now());
}
/**
 * How much longer than the validity of a response the servers keep the lock, if the lease began at this point of the
 * monotonic clock. It is `undefined` if the response is about a longer lease than the requested one.
 */
export function reserveOf(reply, lease, began) {
    const reserve = began + lease - reply.sentAt.monotonic - validityOf(reply, lease).millis;
    return reserve > 0 ? reserve : undefined;
}
/** How much of a lease is used up, if its validity has this rest. */
export function ageOf(lease, left) {
    return Math.max(lease * (1 - DRIFT) - left, 0);
}
/** The milliseconds until a validity ends. */
export function remaining({ since, millis }) {
    return Math.max(millis - elapsedSince(since), 0);
}
