/** The test double: the class that the tests of a program construct and control. */

import { brand } from "../brand.js";
import { Everlock } from "../client.js";
import { checkNames } from "../names.js";
import { prefixOf } from "../prefix.js";
import { SERVICE } from "../service.js";
import type { ClientOptions } from "../types.js";
import { serviceOf } from "./service.js";
import { Table } from "./table.js";

/**
 * An {@link Everlock} for unit tests. Its locks are in its own memory, so they exclude no other client. It opens no
 * socket, and works with fake timers.
 *
 * @example
 * ```ts
 * const everlock = new FakeEverlock();
 * everlock.setBusy("report");
 * await assert.rejects(everlock.lock({ key: "report", wait: 0 }), ContendedError);
 * ```
 */
export class FakeEverlock extends Everlock {
  static { brand(this, "FakeEverlock"); }
  readonly #table: Table;

  /** Of the options, only `prefix`, `processNote`, `onEvent`, `onWarning` and `onReleaseFailure` have an effect. */
  constructor(options: Partial<ClientOptions> = {}) {
    const table = new Table();
    const own = { ...options, endpoint: "", [SERVICE]: serviceOf(table, prefixOf(options)) };
    super(own);
    this.#table = table;
  }

  /** Like the constructor: it reads no variable. So this class can replace `Everlock` in a mocked module. */
  static override fromEnv(options: Partial<ClientOptions> = {}): FakeEverlock {
    return new this(options);
  }

  /** Makes requests for this key wait, and then reject with a `ContendedError`. Present holders keep their lock. */
  setBusy(key: string, isBusy: boolean = true): void {
    checkNames({ key });
    this.#table.busy[isBusy ? "add" : "delete"](String(key));
    this.#table.wake();
  }

  /** Makes all requests reject at once with an `UnavailableError`. Present holders keep their lock: see `lose`. */
  setUnavailable(isUnavailable: boolean = true): void {
    this.#table.isUnavailable = isUnavailable;
    this.#table.wake();
  }

  /** Aborts the signal of each holder of this key, and frees it, also of a minimum hold. Returns whether it was held. */
  lose(key: string): boolean {
    checkNames({ key });
    const holders = this.#table.holders(key);
    const together = this.#table.holders().filter(({ lost }) => holders.some((holder) => holder.lost === lost));
    together.forEach((holder) => this.#table.lose(holder, "the test has ended it"));
    return holders.length > 0;
  }
}
