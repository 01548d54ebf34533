/**
 * Acquires, extends and releases locks, with retries.
 *
 * Invariants: a lock that was acquired without the caller's knowledge is released in the background,
 * whether its response was lost or the caller gave up. A release is sent even if the caller gave up.
 * Time that was asked for with `extendBy` is added only once.
 */

import { elapsedSince, now, sleep, untilAborted } from "./clock.js";
import { EverlockError, InvalidRequestError, NotHeldError } from "./errors.js";
import type { ListOptions, ListResponse, RevokeOptions, RevokeResponse } from "./listing.js";
import type { Operation } from "./response.js";
import { type RetryPolicy, isTransient, retrying } from "./retry.js";
import { type Reply, type RequestBody, type Target, post } from "./transport.js";
import type {
  AcquireOptions,
  Acquired,
  ExtendOptions,
  Extended,
  HeldLock,
  Released,
  ReleaseOptions,
  StatusOptions,
  StatusResponse,
} from "./types.js";

/**
 * The delays before the releases that undo an acquire, in milliseconds. All are sent, whatever the
 * response to the earlier ones: a delayed acquire may reach the server after the first of them.
 */
const UNDO_DELAYS = [0, 250, 1_000];

/** One or more releases of a lock that are planned or in progress. */
interface Releases {
  readonly key: string;
  readonly uuid: string;
  /** Aborted to prevent those that are planned. */
  readonly stopped: AbortController;
  readonly ended: Promise<unknown>;
}

/** The lock operations of one client. */
export class Operations {
  readonly #target: Target;
  readonly #retry: RetryPolicy;
  readonly #timeoutMs: number;
  readonly #prefix: string;
  readonly #releases = new Set<Releases>();

  constructor(target: Target, retry: RetryPolicy, timeoutMs: number, prefix: string) {
    this.#target = target;
    this.#retry = retry;
    this.#timeoutMs = timeoutMs;
    this.#prefix = prefix;
  }

  /** Waits until all releases have ended. */
  async settled(): Promise<void> {
    while (this.#releases.size > 0) {
      await Promise.all([...this.#releases].map(({ ended }) => ended));
    }
  }

  /** Acquires a lock for this uuid. */
  async acquire(options: AcquireOptions, uuid: string): Promise<Reply<Acquired>> {
    const { key, also, permits, shared, exclusive, signal, lease, wait, fifo } = options;
    const { retryAttempts, retryDelay, retryJitter, minHold, keepPlace, place } = options;
    const { take, upgradable, upgrade, downgrade } = options;
    const lock = { key, uuid, also, permits, shared: upgradable === true || downgrade === true || shared };
    const kind = { exclusive, take, upgradable, upgrade, downgrade };
    const waiting = { wait, retryAttempts, retryDelay, retryJitter, fifo, keepPlace, place };
    const fields = { ...lock, ...kind, lease, minHold, ...waiting };
    const longestWait = longestWaitOf(options);
    const started = now();
    // The undo of an earlier acquire with the same uuid must not release this lock.
    const earlier = [...this.#releases].filter((releases) => releases.key === key && releases.uuid === uuid);
    earlier.forEach(({ stopped }) => stopped.abort());
    let ambiguous = earlier.length > 0;
    const send = async (retry: number): Promise<Reply<Acquired>> => {
      signal?.throwIfAborted();
      // A repeated request waits only for the rest of the time.
      const left = retry === 0 ? longestWait : Math.max(Math.ceil(longestWait - elapsedSince(started)), 0);
      const timeoutMs = left + this.#timeoutMs;
      try {
        return await this.#post("acquire", retry === 0 ? fields : { ...fields, wait: left }, timeoutMs, signal);
      } catch (error) {
        // The reason of the signal may be an error of another lock.
        ambiguous ||= signal?.aborted === true || (error instanceof EverlockError && error.ambiguous);
        throw error;
      }
    };
    try {
      await untilAborted(Promise.all(earlier.map(({ ended }) => ended)), signal);
      const { body, ...reply } = await retrying<Reply<Acquired>>(this.#retry, signal, isTransient, send);
      if (signal?.aborted) {
        ambiguous = true;
        throw signal.reason;
      }
      const tokens = body.fencingTokens && { fencingTokens: this.#withoutPrefix(body.fencingTokens) };
      return { ...reply, body: { ...body, ...tokens, config: { ...body.config, key, ...(also && { also }) } } };
    } catch (error) {
      if (ambiguous) {
        this.undo(lock);
        const left = longestWait - elapsedSince(started);
        if (left > 0 && options.uuid === undefined) {
          // The server stops waiting when the client disconnects, but not all load balancers forward the disconnect.
          void sleep(left + 1_000, undefined, false).then(() => this.#release(lock)).catch(() => {});
        }
      }
      throw error;
    }
  }

  /** Extends a lock. */
  async extend(options: ExtendOptions, timeoutMs = this.#timeoutMs, policy = this.#retry): Promise<Reply<Extended>> {
    const { lease, extendBy, validFor, signal } = options;
    const fields = { ...heldLock(options), validFor, ...(extendBy === undefined ? { lease } : { extendBy }) };
    // A repeated request with `extendBy` might add its time twice.
    const mayRetry = (error: unknown): error is EverlockError =>
      isTransient(error) && !(error.ambiguous && extendBy !== undefined);
    return retrying(policy, signal, mayRetry, () => this.#post("extend", fields, timeoutMs, signal));
  }

  /** Releases a lock. The signal ends only the caller's wait for the response. */
  release(options: ReleaseOptions): Promise<Released> {
    const lock = heldLock(options);
    return untilAborted(this.#track(lock, () => this.#release(lock)), options.signal);
  }

  /** Reads the state of a lock. */
  async status({ key, signal }: StatusOptions): Promise<StatusResponse> {
    const send = (): Promise<Reply<StatusResponse>> => this.#post("status", { key }, this.#timeoutMs, signal);
    return (await retrying(this.#retry, signal, isTransient, send)).body;
  }

  /** Reads a page of the held locks. */
  async list({ prefix, cursor, signal }: ListOptions): Promise<ListResponse> {
    const fields = { prefix: this.#prefix + (prefix ?? ""), cursor };
    const send = (): Promise<Reply<ListResponse>> => post(this.#target, "list", fields, this.#timeoutMs, signal);
    const { body } = await retrying(this.#retry, signal, isTransient, send);
    return { ...body, locks: body.locks.map((lock) => ({ ...lock, key: lock.key.slice(this.#prefix.length) })) };
  }

  /** Revokes a lock. */
  async revoke({ key, acquisition, signal }: RevokeOptions): Promise<RevokeResponse> {
    // Without an acquisition, a second request might revoke the next holder.
    const mayRetry = (error: unknown): error is EverlockError => isTransient(error) && (!error.ambiguous || !!acquisition);
    const send = (): Promise<Reply<RevokeResponse>> => this.#post("revoke", { key, acquisition }, this.#timeoutMs, signal);
    return (await retrying(this.#retry, signal, mayRetry, send)).body;
  }

  /** Releases, in the background, a lock that may have been acquired. */
  undo(held: HeldLock): void {
    // No job has run, so the lock must not stay.
    const lock = heldLock({ ...held, minHold: undefined });
    const undone = this.#track(lock, async (stopped) => {
      for (const delay of UNDO_DELAYS) {
        await sleep(delay, stopped);
        await this.#release(lock, stopped).catch(() => {});
      }
    });
    undone.catch(() => {});
  }

  #track<T>({ key, uuid }: HeldLock, release: (stopped: AbortSignal) => Promise<T>): Promise<T> {
    const stopped = new AbortController();
    const result = release(stopped.signal);
    const ended = result.catch(() => {}).finally(() => this.#releases.delete(releases));
    const releases = { key, uuid, stopped, ended };
    this.#releases.add(releases);
    return result;
  }

  async #release(lock: HeldLock, stopped?: AbortSignal): Promise<Released> {
    let ambiguous = false;
    return retrying(this.#retry, stopped, isTransient, async () => {
      try {
        return (await this.#post<Released>("release", { ...lock }, this.#timeoutMs)).body;
      } catch (error) {
        if (ambiguous && error instanceof NotHeldError) {
          // An earlier request released it, and its response was lost.
          return { released: true, message: null };
        }
        ambiguous ||= error instanceof EverlockError && error.ambiguous;
        throw error;
      }
    });
  }

  async #post<T>(
    operation: Operation,
    fields: RequestBody,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<Reply<T>> {
    for (const [name, value] of Object.entries(fields)) {
      // JSON would turn these into `null`, and the server `null` into the default.
      if (typeof value === "number" && !Number.isFinite(value)) {
        throw new InvalidRequestError("invalid_request", `${name} is ${value}: it takes a number of milliseconds`);
      }
    }
    const also = fields.also?.map((key) => this.#prefix + key);
    return post(this.#target, operation, { ...fields, key: this.#prefix + fields.key, also }, timeoutMs, signal);
  }

  #withoutPrefix(tokens: Readonly<Record<string, number>>): Record<string, number> {
    return Object.fromEntries(Object.entries(tokens).map(([key, token]) => [key.slice(this.#prefix.length), token]));
  }
}

/** Without the other options, which may contain the `config` of an acquire. */
function heldLock({ key, uuid, also, permits, shared, minHold }: HeldLock): HeldLock {
  return { key, uuid, also, permits, shared, minHold };
}

/** The longest time that an acquire waits for its lock, by the server's defaults. */
function longestWaitOf({ wait, retryAttempts, retryDelay = 500, retryJitter = 0 }: AcquireOptions): number {
  const retries = retryAttempts ?? (wait === undefined ? 10 : Infinity);
  return Math.min(retries * Math.max(retryDelay + retryJitter, 1), wait ?? Infinity);
}
