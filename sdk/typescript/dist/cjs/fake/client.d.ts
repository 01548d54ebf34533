/** The test double: the class that the tests of a program construct and control. */
import { Everlock } from "../client.js";
import type { ClientOptions } from "../types.js";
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
export declare class FakeEverlock extends Everlock {
    #private;
    /** Of the options, only `prefix`, `processNote`, `onEvent`, `onWarning` and `onReleaseFailure` have an effect. */
    constructor(options?: Partial<ClientOptions>);
    /** Like the constructor: it reads no variable. So this class can replace `Everlock` in a mocked module. */
    static fromEnv(options?: Partial<ClientOptions>): FakeEverlock;
    /** Makes requests for this key wait, and then reject with a `ContendedError`. Present holders keep their lock. */
    setBusy(key: string, isBusy?: boolean): void;
    /** Makes all requests reject at once with an `UnavailableError`. Present holders keep their lock: see `lose`. */
    setUnavailable(isUnavailable?: boolean): void;
    /** Aborts the signal of each holder of this key, and frees it, also of a minimum hold. Returns whether it was held. */
    lose(key: string): boolean;
}
