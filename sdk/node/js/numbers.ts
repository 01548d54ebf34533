/**
 * Gives out the numbers by which the addon knows calls, locks and clients, and finds what has them.
 *
 * A `Map` would do, but each of its replaced tables keeps finished calls alive for the garbage collector to copy.
 *
 * Invariant: a number is not given out while it is in use, and otherwise only after a billion others.
 */

/** The addon takes numbers of 32 bits, and V8 needs no memory for those below this one. */
const NUMBERS = 2 ** 30;
const FIRST_SLOTS = 256;

/** Entries by their numbers. */
export class Numbers<T extends { readonly number: number }> {
  /** Their count is a power of two, and the last bits of a number choose one. At most half of them are in use. */
  #slots = slotsOf<T>(FIRST_SLOTS);
  #size = 0;
  #last = 0;

  /** A number for the next `add`. */
  next(): number {
    do {
      this.#last = (this.#last + 1) % NUMBERS;
    } while (this.#slots[this.#last % this.#slots.length] !== undefined);
    return this.#last;
  }

  add(entry: T): void {
    this.#slots[entry.number % this.#slots.length] = entry;
    this.#size += 1;
    if (2 * this.#size > this.#slots.length) {
      const entries = this.#slots.filter((other) => other !== undefined);
      this.#slots = slotsOf(2 * this.#slots.length);
      entries.forEach((other) => (this.#slots[other.number % this.#slots.length] = other));
    }
  }

  get(number: number): T | undefined {
    const entry = this.#slots[number % this.#slots.length];
    return entry?.number === number ? entry : undefined;
  }

  delete(number: number): void {
    if (this.get(number) !== undefined) {
      this.#slots[number % this.#slots.length] = undefined;
      this.#size -= 1;
    }
  }

  /** All entries, in no order. */
  values(): T[] {
    return this.#slots.filter((entry) => entry !== undefined);
  }
}

function slotsOf<T>(length: number): (T | undefined)[] {
  return Array.from({ length });
}
