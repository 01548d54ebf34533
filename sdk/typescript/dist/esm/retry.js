/** Sends failed requests again. */
import { sleep } from "./clock.js";
import { EverlockError, RateLimitedError, UnavailableError } from "./errors.js";
import { lastingError } from "./handshakes.js";
import { isGiven } from "./names.js";
/** The defaults outlast the restart of a proxy, and report an outage within seconds. */
const DEFAULTS = { attempts: 3, baseDelayMs: 100, maxDelayMs: 2_000, maxRetryAfterMs: 30_000 };
/** Retries may begin this long after a wait has ended, so that a single attempt outlasts a lost response. */
export const GRACE = 1_500;
/** Adds the defaults. */
export function retryPolicy(options) {
    const given = Object.entries(options === false ? { attempts: 0 } : (options ?? {})).filter(([, value]) => isGiven(value));
    return { ...DEFAULTS, ...Object.fromEntries(given) };
}
/** Whether a request that can be repeated safely may succeed next time. */
export function isTransient(error) {
    return error instanceof EverlockError &&
        (error.ambiguous || error instanceof RateLimitedError || error instanceof UnavailableError);
}
/**
 * Repeats a request until it succeeds, `mayRetry` refuses, or the retries or the time are used up.
 *
 * @param send - Sends the request; gets the number of earlier requests.
 * @param keepsAlive - Whether a process without other work waits for the next retry.
 */
export async function retrying(policy, signal, mayRetry, send, deadline, keepsAlive = true) {
    for (let retry = 0;; retry += 1) {
        try {
            return await send(retry);
        }
        catch (error) {
            if (retry >= policy.attempts || !mayRetry(error)) {
                throw lastingError(error);
            }
            const { retryAfterMs = 0 } = error;
            const pause = retryAfterMs + backoff(policy, retry);
            if (retryAfterMs <= policy.maxRetryAfterMs && pause <= (deadline?.left() ?? Infinity) + GRACE) {
                await sleep(pause, signal, keepsAlive);
            }
            else if (error instanceof RateLimitedError || retry + 1 >= (deadline?.proxies ?? 1)) {
                throw lastingError(error);
            }
        }
    }
}
/** An exponential delay, of which one half is random, so that clients spread out. */
function backoff(policy, retry) {
    const longest = Math.min(policy.baseDelayMs * 2 ** retry, policy.maxDelayMs);
    return longest / 2 + (Math.random() * longest) / 2;
}
