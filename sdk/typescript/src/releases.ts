/**
 * Keeps the releases of one client away from its later acquires with the same uuid.
 *
 * Invariant: an acquire is sent only after all earlier releases of its keys and uuid have ended or are cancelled.
 */

import { Abort } from "./abort.js";
import { ByName } from "./by-name.js";
import { namesOf } from "./names.js";
import type { HeldLock } from "./types.js";

/** The number of acquires that are remembered at least. Twice as many bound their memory. */
const REMEMBERED = 10_000;

/** One or more releases of a lock that are planned or in progress. */
interface Pending {
  /** Aborted to prevent those that are planned. */
  readonly stopped: Abort;
  readonly ended: Promise<unknown>;
  /** Whether `settled` waits for them. */
  readonly isAwaited: boolean;
}

/** The releases of one client. */
export class Releases {
  readonly #pending = new ByName<Pending>();
  /** The number of the last acquire of each name, the oldest first. */
  readonly #acquires = new Map<string, number>();
  #count = 0;
  /** Acquires up to this number may have had any name. */
  #forgotten = 0;

  /** Waits until all releases have ended. */
  async settled(): Promise<void> {
    const awaited = this.#pending.of().filter(({ isAwaited }) => isAwaited);
    if (awaited.length > 0) {
      await Promise.all(awaited.map(({ ended }) => ended));
      await this.settled();
    }
  }

  /** Prevents the planned releases that `settled` does not wait for. */
  stopPlanned(): void {
    this.#pending.of().filter(({ isAwaited }) => !isAwaited).forEach(({ stopped }) => stopped.abort());
  }

  /** Runs releases of a lock. Their signal is aborted if the owner acquires the lock again. */
  track<T>(lock: HeldLock, release: (stopped: Abort) => Promise<T>, isAwaited: boolean = true): Promise<T> {
    const stopped = new Abort();
    const result = release(stopped);
    const names = namesOf(lock);
    const ended = result.catch(() => {}).finally(() => this.#pending.delete(names, pending));
    const pending = { stopped, ended, isAwaited };
    this.#pending.add(names, pending);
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
    // A `Map` is slow to find its first entry after many deletions, so they are forgotten in batches.
    if (this.#acquires.size > 2 * REMEMBERED) {
      for (const [name, number] of [...this.#acquires].slice(0, -REMEMBERED)) {
        this.#acquires.delete(name);
        this.#forgotten = number;
      }
    }
    const earlier = this.#pending.of(names);
    earlier.forEach(({ stopped }) => stopped.abort());
    return Promise.all(earlier.map(({ ended }) => ended));
  }

  /** Returns a function that tells whether the owner may have begun to acquire the lock again since now. */
  watch(lock: HeldLock): () => boolean {
    const count = this.#count;
    return () => namesOf(lock).some((name) => (this.#acquires.get(name) ?? this.#forgotten) > count);
  }
}
