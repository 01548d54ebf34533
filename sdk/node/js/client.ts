/** The client: the HTTP client's class, with the addon in place of a proxy. */

import { brand } from "../../typescript/src/brand.js";
import { Everlock as Base, type Environment, checkRoutine, variableOf } from "../../typescript/src/client.js";
import { ConfigurationError } from "../../typescript/src/errors.js";
import type { Lock } from "../../typescript/src/lock.js";
import { isGiven } from "../../typescript/src/names.js";
import { checkPrefixVariable, prefixOf } from "../../typescript/src/prefix.js";
import { SERVICE, type Service } from "../../typescript/src/service.js";
import type { LockOptions } from "../../typescript/src/types.js";
import { Warnings } from "../../typescript/src/warnings.js";
import { errorOf } from "./errors.js";
import type { NativeClient } from "./native.js";
import { type ClientOptions, OPTIONS, type Urls, nativeOptions, optionsOf } from "./options.js";
import { port } from "./port.js";
import { nativeService } from "./service.js";

const TOO_LATE = "the lock has ended before the event loop had time for it: choose a longer lease or time limit";

/** The clients of `memory://` by their options, so that those of one thread share their locks. */
const inMemory = new Map<string, NativeClient>();

/**
 * Locks on one Redis server, or on a quorum of independent ones. It connects at its first call.
 *
 * Create one client and use it everywhere. An idle client needs no `close`, and does not keep the process alive.
 *
 * @example
 * ```ts
 * const everlock = new Everlock("redis://127.0.0.1:6379?init=30s");
 * const total = await everlock.withLock({ key: "invoices:2026-11" }, async (lock) => {
 *   return charge({ fencingToken: lock.fencingToken, signal: lock.signal });
 * });
 * ```
 */
export class Everlock extends Base {
  static { brand(this, "Everlock"); }

  /** Throws a `ConfigurationError` if a URL or an option is invalid, or if this system has no addon. */
  constructor(urls: Urls, options?: Omit<ClientOptions, "endpoint">);
  constructor(options: ClientOptions);
  constructor(first: Urls | ClientOptions, rest?: Omit<ClientOptions, "endpoint">) {
    const options = optionsOf(first, rest);
    const { processNote, onEvent, onWarning, onReleaseFailure } = options;
    const own = { endpoint: "", processNote, onEvent, onWarning, onReleaseFailure, [SERVICE]: serviceOf(options) };
    super(own);
  }

  /**
   * Creates a client from environment variables, which mean the same to the command line: `EVERLOCK_NODES` and
   * `EVERLOCK_PREFIX`. Without the first, it looks for the URLs in `EVERLOCK_ENDPOINT`.
   *
   * @param options - Options that replace the variables.
   * @param environment - The variables, in place of `process.env`.
   */
  static override fromEnv(options: Partial<ClientOptions> = {}, environment: Environment = process.env): Everlock {
    const endpoint = options.endpoint ?? variableOf(environment, "EVERLOCK_NODES", "EVERLOCK_ENDPOINT");
    if (endpoint === undefined) {
      throw new ConfigurationError("EVERLOCK_NODES is not set: it takes the URL of Redis");
    }
    const apiKey = options.apiKey ?? variableOf(environment, "EVERLOCK_API_KEY", "EVERMIND_API_KEY");
    // Trimming a prefix would change its locks.
    const prefix = options.prefix ?? (environment["EVERLOCK_PREFIX"] as string | undefined);
    return new this({ ...options, endpoint, apiKey, prefix });
  }

  /**
   * Runs a routine while a lock is held. The lock is renewed during the routine, also while that blocks the event loop,
   * and released afterwards. The signal in the options ends only the wait for the lock.
   *
   * Resolves with the result of the routine. Rejects
   * - like `acquire` if the lock was not acquired, or has ended before the routine could begin: the routine did not run;
   * - with the error of the routine;
   * - with a `LockLostError` if the lock was lost during the routine. Its `result` is the result of the routine.
   *
   * A release that fails is not an error: it is reported to the client's `onReleaseFailure`.
   */
  override async withLock<T>(options: LockOptions, routine: (lock: Lock) => T | PromiseLike<T>): Promise<T> {
    checkRoutine(routine);
    return await super.withLock(options, (lock) => {
      // Grants arrive in batches, and the routine of an earlier one may have blocked the event loop since.
      if (!lock.isHeld) {
        throw errorOf({ acquired: false, code: "unavailable", message: TOO_LATE }, lock.key);
      }
      return routine(lock);
    });
  }
}

/** {@link Everlock} under the name of Evermind's client. */
export class Evermind extends Everlock {
  static { brand(this, "Evermind"); }
}

function serviceOf(options: ClientOptions): Service {
  const warnings = new Warnings(options.onWarning);
  // The options of a Redis client would each get a warning before the error.
  const native = nativeOptions(options);
  warnings.checkOptions("the client", options, OPTIONS);
  warnings.checkOptions("retry", options.retry || {});
  const settings = { prefix: prefixOf(options), isPatient: options.retry !== false && !isGiven(options.patienceMs), warnings };
  if (native.urls !== null) {
    checkPrefixVariable(options);
    return nativeService({ ...settings, isInMemory: false, client: port().client(native, warnings, options.credentials ?? undefined) });
  }
  const scope = JSON.stringify([options.globalPrefix ?? "Evermind", options.globalPrefix === "" || (options.identity ?? "anonymous")]);
  const client = inMemory.get(scope) ?? port().client(native, warnings);
  inMemory.set(scope, client);
  return nativeService({ ...settings, isInMemory: true, client });
}
