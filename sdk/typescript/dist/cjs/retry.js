"use strict";
/** Sends failed requests again. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.GRACE = void 0;
exports.retryPolicy = retryPolicy;
exports.isTransient = isTransient;
exports.retrying = retrying;
const clock_js_1 = require("./clock.js");
const errors_js_1 = require("./errors.js");
const handshakes_js_1 = require("./handshakes.js");
const names_js_1 = require("./names.js");
/** The defaults outlast the restart of a proxy, and report an outage within seconds. */
const DEFAULTS = { attempts: 3, baseDelayMs: 100, maxDelayMs: 2_000, maxRetryAfterMs: 30_000 };
/** Retries may begin this long after a wait has ended, so that a single attempt outlasts a lost response. */
exports.GRACE = 1_500;
/** Adds the defaults. */
function retryPolicy(options) {
    const given = Object.entries(options === false ? { attempts: 0 } : (options ?? {})).filter(([, value]) => (0, names_js_1.isGiven)(value));
    return { ...DEFAULTS, ...Object.fromEntries(given) };
}
/** Whether a request that can be repeated safely may succeed next time. */
function isTransient(error) {
    return error instanceof errors_js_1.EverlockError &&
        (error.ambiguous || error instanceof errors_js_1.RateLimitedError || error instanceof errors_js_1.UnavailableError);
}
/**
 * Repeats a request until it succeeds, `mayRetry` refuses, or the retries or the time are used up.
 *
 * @param send - Sends the request; gets the number of earlier requests.
 * @param keepsAlive - Whether a process without other work waits for the next retry.
 */
async function retrying(policy, signal, mayRetry, send, deadline, keepsAlive = true) {
    for (let retry = 0;; retry += 1) {
        try {
            return await send(retry);
        }
        catch (error) {
            if (retry >= policy.attempts || !mayRetry(error)) {
                throw (0, handshakes_js_1.lastingError)(error);
            }
            const { retryAfterMs = 0 } = error;
            const pause = retryAfterMs + backoff(policy, retry);
            if (retryAfterMs <= policy.maxRetryAfterMs && pause <= (deadline?.left() ?? Infinity) + exports.GRACE) {
                await (0, clock_js_1.sleep)(pause, signal, keepsAlive);
            }
            else if (error instanceof errors_js_1.RateLimitedError || retry + 1 >= (deadline?.proxies ?? 1)) {
                throw (0, handshakes_js_1.lastingError)(error);
            }
        }
    }
}
/** An exponential delay, of which one half is random, so that clients spread out. */
function backoff(policy, retry) {
    const longest = Math.min(policy.baseDelayMs * 2 ** retry, policy.maxDelayMs);
    return longest / 2 + (Math.random() * longest) / 2;
}
