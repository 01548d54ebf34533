/**
 * Acquires, extends and releases locks, with retries.
 *
 * Invariants: a lock that was acquired without the caller's knowledge is released in the background, but only
 * if this client has generated its uuid. With another uuid, the request may have been a repetition or a
 * conversion, or be followed by one. A release is sent even if the caller gave up. Time that was asked for with
 * `extendBy` is added only once. Releases that no caller waits for keep the process alive for one spell at most.
 */

import type { Abort } from "./abort.js";
import { Backlog } from "./backlog.js";
import { endsInTime, sleep, timer, untilAborted } from "./clock.js";
import { EverlockError, InvalidRequestError, NotHeldError } from "./errors.js";
import { type RunEnd, runEndOf } from "./jobs.js";
import type { ListOptions, ListResponse, RevokeOptions, RevokeResponse } from "./listing.js";
import { isGiven } from "./names.js";
import { Releases } from "./releases.js";
import type { Operation } from "./response.js";
import { type RetryPolicy, isTransient, retrying } from "./retry.js";
import { Spells } from "./spells.js";
import { ignoredOption, takeOf, unsupported } from "./support.js";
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
import { longestWaitOf, waitFor } from "./waiting.js";
import type { Warnings } from "./warnings.js";

/**
 * The delays before the releases that undo an acquire, in milliseconds. All are sent, whatever the
 * response to the earlier ones: a delayed acquire may reach the server after the first of them.
 */
const UNDO_DELAYS = [0, 250, 1_000];
/** The last release follows this many milliseconds after the wait. An acquire that is later stays for its lease. */
const LONGEST_DELAY = 10_000;
/** How often a release or a downgrade is repeated with the step of its response. */
const MAX_LATER_STEPS = 4;
/** The numbers in a request that are no times. */
const COUNTS: ReadonlySet<string> = new Set(["permits", "take", "retryAttempts", "retries", "exitCode"]);

/** The response to a release. It has a step if a minority of the nodes has kept the lock. */
type Ended = Released & { readonly step?: string };

/** The times of an extension that is not repeated, in milliseconds. */
interface Once {
  readonly timeoutMs: number;
  /** After this time without a response, other requests use the next server. */
  readonly slowMs: number;
}

/** How a release is sent. */
interface Sending {
  /** Whether it is repeated with a later step of its owner. Otherwise that happens only once the lock is free. */
  readonly isLatest?: boolean;
  /** Prevents further requests. */
  readonly stopped?: AbortSignal | undefined;
  /** Also ends the request in progress. */
  readonly cancelled?: AbortSignal | undefined;
  /** Whether its requests are sent in spells. */
  readonly inSpells?: boolean;
}

/** The lock operations of one client. */
export class Operations {
  readonly releases: Releases = new Releases();
  readonly #target: Target;
  readonly #retry: RetryPolicy;
  readonly #timeoutMs: number;
  readonly #prefix: string;
  readonly #warnings: Warnings;
  readonly #spells: Spells;
  readonly #backlog = new Backlog();

  constructor(target: Target, retry: RetryPolicy, timeoutMs: number, prefix: string, warnings: Warnings) {
    this.#warnings = warnings;
    this.#target = target;
    this.#retry = retry;
    this.#timeoutMs = timeoutMs;
    this.#prefix = prefix;
    this.#spells = new Spells(timeoutMs);
  }

  /** Acquires a lock for this uuid, which is new unless the options have one. `waiting` decides which requests it sends. */
  async acquire(options: AcquireOptions, uuid: string, waiting: typeof waitFor = waitFor): Promise<Reply<Acquired>> {
    const { signal } = options;
    const lock = lockOf(options, uuid);
    const isOwn = !isGiven(options.uuid);
    if (!isOwn) {
      await untilAborted(this.releases.beforeAcquire(lock), signal);
    }
    // The time on the monotonic clock until which a request without a response may get the lock.
    let unclearUntil: number | undefined;
    let granted: Reply<Acquired> | undefined;
    try {
      granted = await this.#request(options, lock, () => stepOf(options), (until) => {
        unclearUntil = Math.max(unclearUntil ?? 0, until);
      }, waiting);
      signal?.throwIfAborted();
      return await this.#checked(options, granted, isOwn);
    } catch (error) {
      if (isOwn && (granted !== undefined || unclearUntil !== undefined)) {
        this.undo(granted?.body.config ?? { ...lock, minHold: options.minHold ?? (options.period && options.period / 2) }, unclearUntil);
      }
      throw error;
    }
  }

  /** Upgrades or downgrades a lock, also if the owner has a later step. Whatever the outcome, it releases nothing. */
  async convert(options: AcquireOptions & HeldLock, step: () => string | undefined): Promise<Reply<Acquired>> {
    let later: string | undefined;
    for (let round = 0; ; round += 1) {
      try {
        const granted = await this.#request(options, lockOf(options, options.uuid), () => later ?? step(), () => {});
        return await this.#checked(options, granted, false);
      } catch (error) {
        later = laterStep(error);
        if (later === undefined || round === MAX_LATER_STEPS) {
          throw error;
        }
      }
    }
  }

  /** How many requests a caller waits for, and for how long in all. One proxy gets two: its connection may be stale. */
  get patience(): { tries: number; timeoutMs: number } {
    return { tries: this.#target.endpoints.count + 1, timeoutMs: this.#timeoutMs };
  }

  /** Extends a lock. With `leaseNow`, each repetition asks for the lease that suits its time. */
  async extend(options: ExtendOptions, once?: Once, leaseNow?: () => number): Promise<Reply<Extended>> {
    const { lease, extendBy, validFor, receipt, signal } = options;
    const fields = { ...heldLock(options), validFor, receipt, ...(extendBy === undefined ? { lease } : { extendBy }) };
    if (once !== undefined) {
      return this.#post("extend", fields, once.timeoutMs, signal, once.slowMs);
    }
    // A repeated request with `extendBy` might add its time twice.
    const mayRetry = (error: unknown): error is EverlockError =>
      isTransient(error) && !(error.ambiguous && extendBy !== undefined);
    const send = (): Promise<Reply<Extended>> =>
      this.#post("extend", leaseNow ? { ...fields, lease: leaseNow() } : fields, this.#timeoutMs, signal);
    return retrying(this.#retry, signal, mayRetry, send);
  }

  /** Extends a lock that was just granted. Returns the grant as it is then. */
  async prolong(granted: Reply<Acquired>, lease: number, signal?: AbortSignal): Promise<Reply<Acquired>> {
    const { config, step } = granted.body;
    const { body, ...reply } = await this.extend({ ...config, lease, step, signal });
    const later = { validity: body.validity, ...(body.step !== undefined && { step: body.step }) };
    const limit = body.renewWithin !== undefined && { renewWithin: body.renewWithin };
    return { ...reply, body: { ...granted.body, ...later, ...limit, config: { ...config, lease } } };
  }

  /** Releases a lock. The signal ends the caller's wait for the response. The release then goes on for one spell. */
  async release(options: ReleaseOptions): Promise<Released> {
    const lock = releasedLock(options);
    const cancelling = options.signal && new AbortController();
    const released = this.releases.track(lock, () => this.#release(lock, { cancelled: cancelling?.signal }));
    try {
      return await untilAborted(released, options.signal);
    } catch (error) {
      if (cancelling) {
        const cancelTimer = timer(this.#spells.lengthMs, false, () => cancelling.abort());
        released.then(cancelTimer, cancelTimer);
      }
      throw error;
    }
  }

  /** Releases a lock, also if the owner has a later step. The caller must have it tracked in `releases`. */
  async releaseLatest(lock: HeldLock & RunEnd): Promise<void> {
    if ((await this.#release(releasedLock(lock), { isLatest: true })).minHoldLost) {
      const key = JSON.stringify(String(lock.key));
      this.#warnings.report(`the minimum hold is lost with the data of the nodes, so the job ${key} can run again`);
    }
  }

  /** Reads the state of a lock. */
  async status({ key, signal }: StatusOptions): Promise<StatusResponse> {
    const send = (): Promise<Reply<StatusResponse>> => this.#post("status", { key }, this.#timeoutMs, signal);
    return (await retrying(this.#retry, signal, isTransient, send)).body;
  }

  /** Reads a page of the held locks. */
  async list({ prefix, cursor, leftovers, signal }: ListOptions): Promise<ListResponse> {
    const fields = { prefix: this.#prefix + (prefix ?? ""), cursor, leftovers };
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

  /**
   * Releases, in the background, a lock that may have been acquired with a uuid of this client.
   *
   * @param unclearUntil - The time on the monotonic clock until which a request may still wait for the lock.
   */
  undo(held: HeldLock, unclearUntil: number = 0): void {
    // No job has run, so the lock must not stay.
    const lock = heldLock({ ...held, minHold: undefined });
    let isRepeated = false;
    const onFailure = (cause: string): void => {
      if (held.minHold && !isRepeated) {
        isRepeated = true;
        this.repeatRelease(lock, held.minHold);
        this.#warnings.report(`a failed request may have taken the lock, which ${endsWithin(held.minHold)}: ${cause}`);
      }
    };
    const release = async (delays: readonly number[], stopped: AbortSignal): Promise<void> => {
      for (const delay of delays) {
        await sleep(delay, stopped, false);
        await this.#release(lock, { stopped, inSpells: true }).catch((error: unknown) => {
          if (isTransient(error)) {
            onFailure(error.message);
          }
        });
      }
    };
    const releaseAfter = (...delays: number[]): Promise<void> =>
      this.releases.track(lock, ({ signal }) => release(delays, signal), false).catch(() => {});
    this.#spells.begin();
    const first = releaseAfter(...UNDO_DELAYS);
    // The process and `settled` wait for these releases until the spell ends. They go on if the process does.
    this.releases.track(lock, async () => {
      if (!(await endsInTime(first, this.#spells.lengthMs))) {
        onFailure(`its releases have not ended within ${this.#spells.lengthMs} ms (key ${JSON.stringify(String(lock.key))})`);
      }
    }).catch(() => {});
    const left = unclearUntil - performance.now();
    if (left > 0) {
      // The server stops waiting when the client disconnects, but not all load balancers forward the disconnect.
      void releaseAfter(left + 1_000);
    }
    if (unclearUntil > 0) {
      // Releases on open connections overtake a request whose connection a busy server has yet to accept.
      void releaseAfter(Math.max(left, 0) + LONGEST_DELAY);
    }
  }

  /** Repeats a release in the background, for up to this time. It must have a step, or a uuid of this client. */
  repeatRelease(lock: HeldLock & RunEnd, withinMs: number): void {
    const [end, isAcquiredAgain] = [performance.now() + withinMs, this.releases.watch(lock)];
    const send = async ({ signal }: Abort): Promise<unknown> => this.#post("release", { ...lock }, await this.#spells.turn(signal));
    this.#backlog.add(async () =>
      performance.now() > end || isAcquiredAgain() ||
      this.releases.track(lock, send, false).then(() => true, (error: unknown) => !isTransient(error)));
  }

  /** Waits like `settled`, and then gives up the releases that are left in the background. */
  async close(): Promise<void> {
    await this.releases.settled();
    this.#backlog.clear();
    this.releases.stopPlanned();
  }

  /** Sends the requests of an acquire. Reports each one whose outcome is unknown, with the end of its wait. */
  async #request(
    options: AcquireOptions,
    lock: HeldLock,
    step: () => string | undefined,
    onUnclear: (until: number) => void,
    waiting: typeof waitFor = waitFor,
  ): Promise<Reply<Acquired>> {
    const { key, also, exclusive, upgradable, upgrade, downgrade, lease, leaseUpTo, minHold, signal } = options;
    const { wait, retryAttempts, retryDelay, retryJitter, fifo, keepPlace, place, keepPrecedence, precedence, period } = options;
    // The literal names all fields, since V8 is slow to add one to a copy.
    const fields = {
      key: lock.key, uuid: lock.uuid, also: lock.also, permits: lock.permits, shared: lock.shared,
      exclusive, take: takeOf(options), upgradable, upgrade, downgrade, lease, leaseUpTo, minHold,
      wait, retryAttempts, retryDelay, retryJitter, fifo, keepPlace, place, keepPrecedence, precedence, step: undefined,
      period, retries: period ? options.retries : undefined, standby: period ? options.standby : undefined,
    };
    const proxies = this.#target.endpoints.count;
    const end = isGiven(wait ?? retryAttempts) ? performance.now() + longestWaitOf(options) : Infinity;
    const granted = await waiting(options, this.#retry, proxies, async (part, waitMs) => {
      signal?.throwIfAborted();
      const until = performance.now() + waitMs;
      // After the wait, the proxies share one timeout.
      const timeoutMs = Math.min((Math.max(end - until, 0) + this.#timeoutMs) / proxies, this.#timeoutMs);
      try {
        return await this.#post("acquire", { ...fields, ...part, step: step() }, waitMs + timeoutMs, signal);
      } catch (error) {
        // The reason of the signal may be an error of another lock.
        if (signal?.aborted === true || (error instanceof EverlockError && error.ambiguous)) {
          onUnclear(until);
        }
        throw error;
      }
    });
    // Nothing else has this response, so its keys lose their prefix in place.
    const { body } = granted;
    body.config.key = key;
    if (also && (body.config.also !== undefined || also.length === 0)) {
      body.config.also = also;
    }
    if (body.fencingTokens) {
      body.fencingTokens = this.#withoutPrefix(body.fencingTokens);
    }
    return granted;
  }

  /** Returns the grant once all options have taken effect. */
  async #checked(options: AcquireOptions, granted: Reply<Acquired>, isOwn: boolean): Promise<Reply<Acquired>> {
    const ignored = ignoredOption(options, granted.body);
    if (ignored !== undefined) {
      throw unsupported(ignored, isOwn);
    }
    const { config } = granted.body;
    if (!isGiven(options.take)) {
      delete config.take;
    }
    const minHold = options.minHold ?? 0;
    // Evermind's own servers ignore the minimum, so the lease must cover it.
    return (config.minHold ?? config.lease) < minHold ? this.prolong(granted, minHold, options.signal) : granted;
  }

  /** Repeats a release while its response has a step. */
  async #release(lock: HeldLock, { isLatest, cancelled, stopped = cancelled, inSpells }: Sending): Promise<Released> {
    let { step } = lock;
    let released: Ended | undefined;
    let mayBeReleased = false;
    const send = async (): Promise<Ended> => {
      try {
        const timeoutMs = inSpells ? await this.#spells.turn(stopped) : this.#timeoutMs;
        return (await this.#post<Ended>("release", { ...lock, step }, timeoutMs, cancelled)).body;
      } catch (error) {
        if (mayBeReleased && error instanceof NotHeldError) {
          // An earlier request released it, and its response was lost.
          return { released: true, message: null };
        }
        mayBeReleased ||= error instanceof EverlockError && error.ambiguous;
        throw error;
      }
    };
    for (let round = 0; ; round += 1) {
      try {
        released = await retrying(this.#retry, stopped, isTransient, send, undefined, !inSpells);
        step = released.step;
      } catch (error) {
        step = isLatest ? laterStep(error) : undefined;
        if (released === undefined && (step === undefined || round === MAX_LATER_STEPS)) {
          throw error;
        }
        // The owner had the lock, and the request may have ended it on some nodes.
        mayBeReleased = true;
      }
      if (released !== undefined && (step === undefined || round === MAX_LATER_STEPS || stopped?.aborted)) {
        return { released: true, message: null, ...(released.minHoldLost && { minHoldLost: true }) };
      }
    }
  }

  async #post<T>(
    operation: Operation,
    fields: RequestBody,
    timeoutMs: number,
    signal?: AbortSignal,
    slowMs?: number,
  ): Promise<Reply<T>> {
    const body = { ...fields, key: this.#prefix + fields.key, also: fields.also?.map((key) => this.#prefix + key) };
    checkFinite(body);
    return post(this.#target, operation, body, timeoutMs, signal, slowMs);
  }

  #withoutPrefix(tokens: Readonly<Record<string, number>>): Record<string, number> {
    return Object.fromEntries(Object.entries(tokens).map(([key, token]) => [key.slice(this.#prefix.length), token]));
  }
}

/** Says how long a lock may stay. */
export function endsWithin(millis: number): string {
  return `ends within ${Math.ceil(millis / 1_000)} s`;
}

/** Throws unless all numbers are finite. JSON would turn the others into `null`, and the server `null` into the default. */
export function checkFinite(fields: object): void {
  for (const name in fields) {
    const value: unknown = fields[name as keyof object];
    if (typeof value === "number" && !Number.isFinite(value)) {
      throw new InvalidRequestError("invalid_request", `${name} is ${value}: it takes a ${COUNTS.has(name) ? "whole number" : "number of milliseconds"}`);
    }
    // The time for a method of `Lock` has had no other check.
    if (typeof value === "bigint") {
      throw new InvalidRequestError("invalid_request", `${name} is a bigint: it takes a whole number of milliseconds`);
    }
  }
}

/** Without the other options, which may contain the `config` of an acquire. */
export function heldLock(lock: HeldLock): HeldLock {
  const { key, uuid, also, permits, shared, minHold } = lock;
  return { key, uuid, also, permits, shared, minHold, step: stepOf(lock) };
}

/** Like {@link heldLock}, with the end of a job's run. */
export function releasedLock(lock: HeldLock & RunEnd): HeldLock & RunEnd {
  return Object.assign(heldLock(lock), runEndOf(lock));
}

/**
 * The step that a call names. A program that knows no steps may pass the whole response to its acquire. That step is
 * outdated after the first extension, unless the program passes on those responses, too.
 */
export function stepOf(options: Pick<HeldLock, "step">): string | undefined {
  return "acquired" in options && !("extended" in options) ? undefined : options.step;
}

/** The lock that an acquire asks for. */
function lockOf({ key, also, permits, shared, upgradable, downgrade }: AcquireOptions, uuid: string): HeldLock {
  return { key, uuid, also, permits, shared: upgradable === true || downgrade === true || shared };
}

/** The owner's present step, if a request has named an earlier one. */
function laterStep(error: unknown): string | undefined {
  const step = error instanceof EverlockError && error.code === "step_outdated" ? error.body?.["step"] : undefined;
  return typeof step === "string" ? step : undefined;
}
