/**
 * Waits for a lock: decides which requests make up one acquire.
 *
 * An acquire with `wait`, and without `retryAttempts`, lasts through outages. It is split into requests that
 * load balancers and the server accept. Each continues in the place of the last one.
 */

import { type Moment, elapsedSince, now, sleep } from "./clock.js";
import { ContendedError, InvalidRequestError, RateLimitedError, UnavailableError } from "./errors.js";
import { isGiven } from "./names.js";
import { type Deadline, GRACE, type RetryPolicy, isTransient, retrying } from "./retry.js";
import { type Reply, isCut } from "./transport.js";
import type { AcquireOptions, Acquired } from "./types.js";

/** The longest wait of one request. Many load balancers have a timeout of a minute. */
const LONGEST_REQUEST = 25_000;
/** The wait of the first of several requests with `fifo`, which returns the place. */
const FIRST_QUEUED_REQUEST = 1_000;
/** A wait is not split into requests that are much shorter than this. */
const SHORTEST_REQUEST = 1_000;
/** The pause between two requests, for servers that ignore `wait`. */
const SHORTEST_PAUSE = 20;
/** The pause after all retries of a request have failed. */
const OUTAGE_PAUSE = 1_000;
/** The longest time for which the start of a job outlasts an outage. */
const LONGEST_PATIENCE = 600_000;

/** The fields of a request that differ from the options. */
export type Part = Pick<AcquireOptions, "wait" | "standby" | "keepPlace" | "place" | "keepPrecedence" | "precedence">;

/** Sends one request, which waits for up to `waitMs`. */
export type Send = (part: Part, waitMs: number) => Promise<Reply<Acquired>>;

/** Sends requests until one is granted, or the wait is over. */
export function waitFor(options: AcquireOptions, policy: RetryPolicy, proxies: number, send: Send): Promise<Reply<Acquired>> {
  const [whole, started] = [longestWaitOf(options), now()];
  const deadline = { left: () => Math.ceil(whole - elapsedSince(started)), proxies };
  const left = (): number => Math.max(deadline.left(), 0);
  const isEndless = options.wait === Infinity;
  if ((isEndless || Number.isSafeInteger(options.wait)) && whole > 0 && !isGiven(options.retryAttempts)) {
    return new Wait(options, policy, send, deadline).next();
  }
  // A repeated request waits only for the rest of the time.
  const repeat = (): Promise<Reply<Acquired>> =>
    send({ wait: left() }, left()).catch((error: unknown) => {
      // A server with a short maximum has fewer retries by default.
      if (error instanceof InvalidRequestError && !isGiven(options.wait)) {
        return send({}, left());
      }
      throw error;
    });
  const first = isEndless ? { wait: undefined } : {};
  const limit = isGiven(options.wait) || isGiven(options.retryAttempts) ? deadline : undefined;
  return retrying(policy, options.signal, isTransient, (retry) => (retry === 0 ? send(first, whole) : repeat()), limit);
}

/**
 * Sends requests until the run of a job begins, or is skipped. The client decides how long that outlasts an outage, since
 * no proxy may answer. The proxy decides how long it stands by for a retry.
 */
export function waitForRun({ period = 0, signal }: AcquireOptions, policy: RetryPolicy, proxies: number, send: Send): Promise<Reply<Acquired>> {
  const patience = policy.attempts > 0 ? Math.min(period / 8, LONGEST_PATIENCE) : 0;
  async function ask(standby: boolean, since: Moment): Promise<Reply<Acquired>> {
    const left = (): number => patience - elapsedSince(since);
    try {
      // A later start might follow the run of another machine by more than half a period.
      return await retrying(policy, signal, isTransient, () => send({ standby }, 0), { left: () => left() - GRACE, proxies });
    } catch (error) {
      signal?.throwIfAborted();
      const body = error instanceof ContendedError ? error.body : undefined;
      if (typeof body?.["askAgainIn"] === "number") {
        await sleep(Math.max(body["askAgainIn"], SHORTEST_PAUSE), signal);
        return ask(body["standby"] === true, now());
      }
      const isOutage = error instanceof UnavailableError || (error instanceof RateLimitedError && error.code === "too_many_requests");
      if (!isOutage || left() <= 0) {
        throw error;
      }
      await sleep(Math.min(OUTAGE_PAUSE, left()), signal);
      return ask(standby, since);
    }
  }
  return ask(false, now());
}

class Wait {
  readonly #options: AcquireOptions;
  readonly #policy: RetryPolicy;
  readonly #send: Send;
  readonly #deadline: Deadline;
  /** The latest `place`, or without `fifo` the latest `precedence`. */
  #place: string | undefined;
  /** The longest wait that neither the server nor a gateway is known to refuse. */
  #allowed = Infinity;
  /** The wait of the last request, if there was one. */
  #asked: number | undefined;
  /** Whether that request covered the rest of the wait. */
  #isLast = false;
  /** Whether it has ended early without an answer. */
  #isCut = false;
  /** The attempts of the requests that have ended without the lock. */
  #attempts = 0;

  constructor(options: AcquireOptions, policy: RetryPolicy, send: Send, deadline: Deadline) {
    this.#options = options;
    this.#policy = policy;
    this.#send = send;
    this.#deadline = deadline;
    this.#place = options.fifo === true ? options.place : options.precedence;
  }

  /** Continues the wait with the next request. */
  async next(): Promise<Reply<Acquired>> {
    const { signal, wait = 0 } = this.#options;
    try {
      const { body, ...reply } = await retrying(this.#policy, signal, isTransient, () => this.#request(), this.#deadline);
      const lockAcquisitionAttempts = this.#attempts + body.lockAcquisitionAttempts;
      return { ...reply, body: { ...body, lockAcquisitionAttempts, config: { ...body.config, wait } } };
    } catch (error) {
      signal?.throwIfAborted();
      await sleep(Math.min(this.#pauseAfter(error), this.#left()), signal);
      return this.next();
    }
  }

  #left(): number {
    return Math.max(this.#deadline.left(), 0);
  }

  async #request(): Promise<Reply<Acquired>> {
    const left = this.#asked === undefined ? (this.#options.wait ?? 0) : this.#left();
    const wait = Math.min(left, this.#allowed, this.#longestRequest(left));
    this.#asked = wait;
    this.#isLast = wait === left;
    const place: Part = this.#options.fifo === true
      ? { place: this.#place, ...(!this.#isLast && { keepPlace: true }) }
      : { precedence: this.#place, ...(!this.#isLast && { keepPrecedence: true }) };
    const sentAt = now();
    try {
      return await this.#send({ wait, ...place }, wait);
    } catch (error) {
      const wasCut = this.#isCut;
      this.#isCut = isCut(error, sentAt, wait);
      // One broken connection may be the crash of a proxy.
      if (isCut(error, sentAt, wait) && (wasCut || error.status === 504)) {
        this.#allowed = Math.ceil(elapsedSince(sentAt) / 2);
      }
      throw error;
    }
  }

  #longestRequest(left: number): number {
    const needsPlace = this.#options.fifo === true && !isGiven(this.#place) && this.#attempts === 0;
    return needsPlace && left > LONGEST_REQUEST ? FIRST_QUEUED_REQUEST : LONGEST_REQUEST;
  }

  /** The pause before the next request. Throws the error if the wait ends with it. */
  #pauseAfter(error: unknown): number {
    const asked = this.#asked ?? 0;
    const maxWait = maxWaitOf(error);
    if (maxWait !== undefined && maxWait >= SHORTEST_REQUEST / 2 && maxWait < asked) {
      this.#allowed = maxWait;
      return 0;
    }
    if (error instanceof ContendedError && error.code === "contended" && !this.#isLast) {
      const place = error.body?.["place"] ?? error.body?.["precedence"];
      this.#place = typeof place === "string" ? place : this.#place;
      this.#attempts += Math.max(error.attempts, 1);
      return SHORTEST_PAUSE;
    }
    // The queue is full, or the server has ended the wait early.
    if (error instanceof ContendedError && this.#left() > (error.code === "contended" ? SHORTEST_REQUEST : 0)) {
      this.#attempts += error.attempts;
      return OUTAGE_PAUSE;
    }
    if (error instanceof RateLimitedError && error.code === "too_many_requests" && this.#policy.attempts > 0) {
      const pause = Math.max(error.retryAfterMs ?? 0, OUTAGE_PAUSE);
      if (pause < this.#left() && pause <= this.#policy.maxRetryAfterMs) {
        return pause;
      }
    }
    if (error instanceof UnavailableError && this.#policy.attempts > 0 && this.#left() > 0) {
      return OUTAGE_PAUSE;
    }
    throw error;
  }
}

function maxWaitOf(error: unknown): number | undefined {
  const maxWait = error instanceof InvalidRequestError ? error.body?.["maxWait"] : undefined;
  return typeof maxWait === "number" ? maxWait : undefined;
}

/** The longest time that an acquire waits for its lock, by the server's defaults. */
export function longestWaitOf({ wait, retryAttempts, retryDelay = 500, retryJitter = 0 }: AcquireOptions): number {
  const retries = retryAttempts ?? (isGiven(wait) ? Infinity : 10);
  return Math.min(retries * Math.max(retryDelay + retryJitter, 1), wait ?? Infinity);
}
