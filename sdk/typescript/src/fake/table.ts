/**
 * The holders and waiters of the test double.
 *
 * It uses only `Date` and `setTimeout`, which all fake timers replace. No timer repeats, so a test can run them all.
 */

import { MAX_DELAY, timer } from "../clock.js";
import { ContendedError, type ErrorCode, type EverlockError, LockLostError, NotHeldError, UnavailableError } from "../errors.js";
import type { AcquireOptions, HeldLock } from "../types.js";
import { longestWaitOf } from "../waiting.js";

/** The number of permits that stands for a read lock. */
export const READERS = 10_000;

/** An owner that has a lock. Times are those of `Date.now()`. */
export interface Holder {
  readonly keys: readonly string[];
  readonly uuid: string;
  readonly since: number;
  readonly staysUntil: number;
  readonly lost: AbortController;
  token: number;
  /** Undefined if it holds the lock alone. */
  permits: number | undefined;
  permitNumbers: number[];
  isUpgradable: boolean;
  /** Whether only its minimum hold is left. */
  isFinished: boolean;
  endsAt: number;
  cancelTimer?: (() => void) | undefined;
}

/** An error with a body, which `softFail` returns. */
export function refusal(kind: typeof EverlockError, code: ErrorCode, reason: string, key?: string): EverlockError {
  const message = key === undefined ? reason : `${reason} (key ${JSON.stringify(String(key))})`;
  return new kind(code, message, { body: { code, message } });
}

/** The locks of one test double. */
export class Table {
  /** After a change of these two, call `wake`. */
  readonly busy: Set<string> = new Set();
  isUnavailable: boolean = false;
  readonly #holders = new Set<Holder>();
  /** The next attempt of each waiter, the earliest waiter first. */
  readonly #waiters = new Map<() => void, AcquireOptions>();
  #token = 0;

  /** Throws if a request would not be served. */
  admit({ key, signal }: Partial<Pick<AcquireOptions, "key" | "signal">>): void {
    signal?.throwIfAborted();
    if (this.isUnavailable) {
      throw refusal(UnavailableError, "unavailable", "the test has made the service unavailable", key);
    }
  }

  /** The holders of a key, or all. A test may have moved the clock without running timers, so it ends leases first. */
  holders(key?: string): Holder[] {
    for (const holder of this.#holders) {
      if (holder.endsAt <= Date.now()) {
        this.#expire(holder);
      }
    }
    return [...this.#holders].filter(({ keys }) => key === undefined || keys.includes(String(key)));
  }

  /** The requests that wait for a key. */
  waiters(key: string): AcquireOptions[] {
    return [...this.#waiters.values()].filter((options) => keysOf(options).includes(String(key)));
  }

  /** The holder with this uuid. Throws a `NotHeldError` without one. */
  owned({ key, uuid }: HeldLock): Holder {
    const holders = this.holders(key);
    const own = holders.find((holder) => holder.uuid === uuid);
    if (own === undefined) {
      throw refusal(NotHeldError, holders.length > 0 ? "held_by_another" : "not_held", "this owner does not hold the lock", key);
    }
    return own;
  }

  /** Waits for a lock, or for its conversion. It then lasts for `lastsMs`, at least. */
  take(options: AcquireOptions, uuid: string, lastsMs: number): Promise<Holder> {
    this.holders();
    return new Promise((resolve, reject) => {
      const wait = longestWaitOf(options);
      const attempt = (isLast: boolean): void => {
        try {
          this.admit(options);
          const holder = this.#grant(options, uuid);
          if (holder !== undefined) {
            this.endAt(holder, Math.max(holder.endsAt, Date.now() + lastsMs));
            resolve(holder);
          } else if (isLast) {
            reject(refusal(ContendedError, "contended", "the lock is busy", options.key));
          } else {
            return;
          }
        } catch (error) {
          reject(error);
        }
        cancelTimer?.();
        this.#waiters.delete(retry);
        options.signal?.removeEventListener("abort", retry);
      };
      const retry = (): void => attempt(!(wait > 0));
      const cancelTimer = wait > 0 ? timer(wait, true, () => attempt(true)) : undefined;
      this.#waiters.set(retry, options);
      options.signal?.addEventListener("abort", retry);
      retry();
      if (options.downgrade) {
        this.wake();
      }
    });
  }

  /** Sets the end of a lease. */
  endAt(holder: Holder, endsAt: number): void {
    const delay = endsAt - Date.now();
    holder.endsAt = endsAt;
    holder.cancelTimer?.();
    holder.cancelTimer = delay <= MAX_DELAY ? timer(delay, false, () => this.#expire(holder)) : undefined;
  }

  /** Ends a holder's work. Its lock stays until the given time. */
  finish(holder: Holder, staysUntil: number): void {
    holder.isFinished = true;
    if (staysUntil > Date.now()) {
      this.endAt(holder, staysUntil);
    } else {
      holder.cancelTimer?.();
      this.#holders.delete(holder);
    }
    this.wake();
  }

  /** Like `finish`, and tells a holder that still works. */
  lose(holder: Holder, reason: string, staysUntil: number = 0): void {
    const { isFinished, keys } = holder;
    this.finish(holder, staysUntil);
    if (!isFinished) {
      holder.lost.abort(new LockLostError(`the lock was lost: ${reason} (key ${JSON.stringify(keys[0])})`, undefined));
    }
  }

  /** Lets each waiter try again. */
  wake(): void {
    for (const retry of this.#waiters.keys()) {
      retry();
    }
  }

  #expire(holder: Holder): void {
    this.lose(holder, "its lease ended", holder.isFinished ? 0 : holder.staysUntil);
  }

  #grant(options: AcquireOptions, uuid: string): Holder | undefined {
    const { upgrade, downgrade, upgradable } = options;
    const keys = keysOf(options);
    const present = [...this.#holders].filter((holder) => holder.keys.some((key) => keys.includes(key)));
    const own = present.find((holder) => holder.uuid === uuid && !holder.isFinished && keys.every((key) => holder.keys.includes(key)));
    if ((upgrade && !own?.isUpgradable) || (downgrade && own === undefined)) {
      throw refusal(NotHeldError, "not_held", `this owner has no ${upgrade ? "upgradable " : ""}lock to convert`, options.key);
    }
    const permits = options.shared || upgradable || downgrade ? READERS : options.permits ?? undefined;
    if (own !== undefined && own.permits === permits) {
      return own;
    }
    const others = present.filter((holder) => holder !== own);
    const permitNumbers = freePermits(others, permits, options.take ?? 1);
    const isBusy = !downgrade && keys.some((key) => this.busy.has(key));
    if (permitNumbers === undefined || isBusy || (upgradable && others.some(({ isUpgradable }) => isUpgradable))) {
      return undefined;
    }
    this.#token += 1;
    const since = Date.now();
    const holder = Object.assign(
      own ?? { keys, uuid, since, endsAt: since, staysUntil: since + (options.minHold ?? 0), lost: new AbortController() },
      { token: this.#token, permits, permitNumbers, isUpgradable: upgradable === true, isFinished: false },
    );
    this.#holders.add(holder);
    return holder;
  }
}

function keysOf({ key, also }: AcquireOptions): string[] {
  return [key, ...(also ?? [])].map(String);
}

/** The permits that a request gets beside other holders: none for a writer, and `undefined` if it must wait. */
function freePermits(others: readonly Holder[], permits: number | undefined, take: number): number[] | undefined {
  if (permits === undefined) {
    return others.length === 0 ? [] : undefined;
  }
  const taken = new Set(others.flatMap(({ permitNumbers }) => permitNumbers));
  const length = taken.size + take;
  if (length > Math.min(permits, ...others.map((holder) => holder.permits ?? 0))) {
    return undefined;
  }
  return Array.from({ length }, (_, index) => index + 1).filter((number) => !taken.has(number)).slice(0, take);
}
