/**
 * Keeps the releases of one client away from its later acquires with the same uuid.
 *
 * Invariant: an acquire is sent only after all earlier releases of its keys and uuid have ended or are cancelled.
 */

import { Abort } from "./abort.js";
import { namesOf } from "./names.js";
import type { HeldLock } from "./types.js";

/** The number of acquires that are remembered. It bounds their memory. */
const REMEMBERED = 10_000;

/** One or more releases of a lock that are planned or in progress. */
interface Pending {
  readonly names: readonly string[];
  /** Aborted to prevent those that are planned. */
  readonly stopped: Abort;
  readonly ended: Promise<unknown>;
  /** Whether `settled` waits for them. */
  readonly isAwaited: boolean;
}

/** The releases of one client. */
export class Releases {
  readonly #pending = new Set<Pending>();
  /** The number of the last acquire of each name, the oldest first. */
  readonly #acquires = new Map<string, number>();
  #count = 0;
  /** Acquires up to this number may have had any name. */
  #forgotten = 0;

  /** Waits until all releases have ended. */
  async settled(): Promise<void> {
    const awaited = [...this.#pending].filter(({ isAwaited }) => isAwaited);
    if (awaited.length > 0) {
      await Promise.all(awaited.map(({ ended }) => ended));
      await this.settled();
    }
  }

  /** Runs releases of a lock. Their signal is aborted if the owner acquires the lock again. */
  track<T>(lock: HeldLock, release: (stopped: Abort) => Promise<T>, isAwaited: boolean = true): Promise<T> {
    const stopped = new Abort();
    const result = release(stopped);
    const ended = result.catch(() => {}).finally(() => this.#pending.delete(pending));
    const pending = { names: namesOf(lock), stopped, ended, isAwaited };
    this.#pending.add(pending);
    return result;
  }

  /** Records an acquire with a uuid that may have been used before. Resolves when it can be sent. */
  beforeAcquire(lock: HeldLock): Promise<unknown> {
    const names = namesOf(lock);
    this.#count += 1;
    for (const name of names) {
      this.#acquires.delete(name);
      this.#acquires.set(name, this.#count);
    }
    for (const [name, number] of this.#acquires) {
      if (this.#acquires.size <= REMEMBERED) {
        break;
      }
      this.#acquires.delete(name);
      this.#forgotten = number;
    }
    const earlier = [...this.#pending].filter((pending) => pending.names.some((name) => names.includes(name)));
    earlier.forEach(({ stopped }) => stopped.abort());
    return Promise.all(earlier.map(({ ended }) => ended));
  }

  /** Returns a function that tells whether the owner may have begun to acquire the lock again since now. */
  watch(lock: HeldLock): () => boolean {
    const count = this.#count;
    return () => namesOf(lock).some((name) => (this.#acquires.get(name) ?? this.#forgotten) > count);
  }
}
