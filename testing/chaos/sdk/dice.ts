/** Random numbers from a seed. */

import { createHash } from "node:crypto";

export class Dice {
  readonly #seed: string;
  #drawn = 0;

  constructor(seed: string) {
    this.#seed = seed;
  }

  below(sides: number): number {
    return createHash("sha256").update(`${this.#seed} ${this.#drawn++}`).digest().readUInt32BE() % sides;
  }

  oneIn(times: number): boolean {
    return this.below(times) === 0;
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.below(choices.length)] as T;
  }

  /** A number from `least` to `most`. Each power of two is equally likely, so most numbers are low. */
  mostlyLow(least: number, most: number): number {
    return Math.round(least * (most / least) ** (this.below(1_001) / 1_000));
  }
}
