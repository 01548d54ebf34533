/** Sends failed requests again. */

import { sleep } from "./clock.js";
import { EverlockError, RateLimitedError, UnavailableError } from "./errors.js";
import { lastingError } from "./handshakes.js";
import { isGiven } from "./names.js";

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

/** The defaults outlast the restart of a proxy, and report an outage within seconds. */
const DEFAULTS: RetryPolicy = { attempts: 3, baseDelayMs: 100, maxDelayMs: 2_000, maxRetryAfterMs: 30_000 };

/** Retries may begin this long after a wait has ended, so that a single attempt outlasts a lost response. */
export const GRACE = 1_500;

/** The end of a wait, which also ends its retries. */
export interface Deadline {
  /** The milliseconds until then; negative after it. */
  left(): number;
  /** The number of proxies. Each gets a request, however late it is. */
  readonly proxies: number;
}

/** Adds the defaults. */
export function retryPolicy(options: RetryOptions | false | undefined): RetryPolicy {
  const given = Object.entries(options === false ? { attempts: 0 } : (options ?? {})).filter(([, value]) => isGiven(value));
  return { ...DEFAULTS, ...Object.fromEntries(given) };
}

/** Whether a request that can be repeated safely may succeed next time. */
export function isTransient(error: unknown): error is EverlockError {
  return error instanceof EverlockError &&
    (error.ambiguous || error instanceof RateLimitedError || error instanceof UnavailableError);
}

/**
 * Repeats a request until it succeeds, `mayRetry` refuses, or the retries or the time are used up.
 *
 * @param send - Sends the request; gets the number of earlier requests.
 * @param keepsAlive - Whether a process without other work waits for the next retry.
 */
export async function retrying<T>(
  policy: RetryPolicy,
  signal: AbortSignal | undefined,
  mayRetry: (error: unknown) => error is EverlockError,
  send: (retry: number) => Promise<T>,
  deadline?: Deadline,
  keepsAlive: boolean = true,
): Promise<T> {
  for (let retry = 0; ; retry += 1) {
    try {
      return await send(retry);
    } catch (error) {
      if (retry >= policy.attempts || !mayRetry(error)) {
        throw lastingError(error);
      }
      const { retryAfterMs = 0 } = error;
      const pause = retryAfterMs + backoff(policy, retry);
      if (retryAfterMs <= policy.maxRetryAfterMs && pause <= (deadline?.left() ?? Infinity) + GRACE) {
        await sleep(pause, signal, keepsAlive);
      } else if (error instanceof RateLimitedError || retry + 1 >= (deadline?.proxies ?? 1)) {
        throw lastingError(error);
      }
    }
  }
}

/** An exponential delay, of which one half is random, so that clients spread out. */
function backoff(policy: RetryPolicy, retry: number): number {
  const longest = Math.min(policy.baseDelayMs * 2 ** retry, policy.maxDelayMs);
  return longest / 2 + (Math.random() * longest) / 2;
}
