/// <reference lib="esnext.disposable" preserve="true" />
/** The client: the class that programs construct and call. */
import { acquireHold } from "./acquiring.js";
import { brand } from "./brand.js";
import { copyOf } from "./call-options.js";
import { Endpoints, refuseRedisUrl } from "./endpoints.js";
import { ConfigurationError, ContendedError, EverlockError, InvalidRequestError, LockLostError } from "./errors.js";
import { withEvents } from "./events.js";
import { globalFetch } from "./global-fetch.js";
import { callHook, checkHook } from "./hooks.js";
import { Limits, checkSchedule } from "./limits.js";
import { Lock, disposeAcquisition, releaseAcquisition } from "./lock.js";
import { describe, isGiven, ownerOf, quoted } from "./names.js";
import { nodeTransport } from "./node-http.js";
import { Operations } from "./operations.js";
import { Claims, withOneLockPerOwner } from "./owners.js";
import { checkPrefixVariable, prefixOf } from "./prefix.js";
import { processNote } from "./process-note.js";
import { retryPolicy } from "./retry.js";
import { MIN_LEASE } from "./schedule.js";
import { SERVICE } from "./service.js";
import { checkTimeLimit } from "./time-limit.js";
import { fetchTransport, withoutCache } from "./transport.js";
import { Warnings } from "./warnings.js";
/** Longer than the proxy needs to notice that no quorum of nodes answers. */
const DEFAULT_TIMEOUT_MS = 10_000;
/** The errors that are results with `softFail`: those of the lock, not of the request. */
const SOFT_CODES = new Set([
    "contended",
    "queue_full",
    "held_by_another",
    "not_held",
    "revoked",
    "step_outdated",
    "not_a_lock",
    "unavailable",
    "draining",
]);
/**
 * A client of everlock, or of another service with the Evermind lock API.
 *
 * Create one client and use it everywhere. All methods accept an `AbortSignal`, and reject with an
 * {@link EverlockError} if they fail.
 *
 * @example
 * ```ts
 * const everlock = new Everlock({ endpoint: "http://127.0.0.1:8080" });
 * const total = await everlock.withLock({ key: "invoices:2026-11" }, async (lock) => {
 *   return charge({ fencingToken: lock.fencingToken, signal: lock.signal });
 * });
 * ```
 */
export class Everlock {
    static { brand(this, "Everlock"); }
    #service;
    #warnings;
    #claims = new Claims();
    #processNote;
    /** Another process may take over a lock that is not renewed, so by default its note does not name this one. */
    #notesUnrenewed;
    #onReleaseFailure;
    /** Throws a {@link ConfigurationError} if an option is invalid, or if `EVERLOCK_PREFIX` is set and `prefix` is not. */
    constructor(options) {
        checkClientOptions(options);
        this.#warnings = new Warnings(options.onWarning);
        this.#warnings.checkOptions("the client", options);
        this.#warnings.checkOptions("retry", options.retry || {});
        const service = options[SERVICE] ?? proxyService(options, this.#warnings);
        this.#service = withEvents(withOneLockPerOwner(service, this.#claims), options.onEvent, this.#warnings);
        this.#processNote = options.processNote === false ? undefined : processNote();
        this.#notesUnrenewed = options.processNote === true;
        this.#onReleaseFailure = releaseFailuresTo(options.onReleaseFailure, this.#warnings);
    }
    /**
     * Creates a client from environment variables, which mean the same to the command line:
     * `EVERLOCK_ENDPOINT` (or `EVERMIND_BASE_URL`), `EVERLOCK_API_KEY` (or `EVERMIND_API_KEY`) and
     * `EVERLOCK_PREFIX`.
     *
     * @param options - Options that replace the variables.
     * @param environment - The variables, if there is no `process.env`.
     */
    static fromEnv(options = {}, environment = processEnvironment()) {
        const endpoint = options.endpoint ?? variableOf(environment, "EVERLOCK_ENDPOINT", "EVERMIND_BASE_URL");
        if (endpoint === undefined) {
            throw new ConfigurationError("EVERLOCK_ENDPOINT is not set: it takes the URL of the proxy");
        }
        const apiKey = options.apiKey ?? variableOf(environment, "EVERLOCK_API_KEY", "EVERMIND_API_KEY");
        // Trimming a prefix would change its locks.
        const prefix = options.prefix ?? environment["EVERLOCK_PREFIX"];
        return new this({ ...options, endpoint, apiKey, prefix });
    }
    async acquire(given) {
        const options = this.#read("acquire", given);
        try {
            return await this.#service.acquire(options);
        }
        catch (error) {
            const failure = softened(options, error);
            const { key, also } = options;
            const config = failure.config && { config: { ...failure.config, key, ...(also && { also }) } };
            return { ...failure, ...config, acquired: false };
        }
    }
    async extend(given) {
        const options = this.#read("extend", given);
        try {
            return await this.#service.extend(options);
        }
        catch (error) {
            return { ...softened(options, error), extended: false };
        }
    }
    async release(given) {
        const options = this.#read("release", given);
        try {
            return await this.#service.release(options);
        }
        catch (error) {
            return { ...softened(options, error), released: false };
        }
    }
    /**
     * Returns the state of a lock, and changes nothing.
     *
     * The lock may change before the response arrives. So use this for people and dashboards, and not to
     * decide whether a lock can be acquired.
     */
    async status(options) {
        return this.#service.status(this.#read("status", options));
    }
    /**
     * Returns a page of the held locks, and changes nothing. For the next page, pass its `cursor`.
     *
     * The pages are no snapshot: a lock that changes meanwhile may be missing, or appear twice. After an
     * {@link InvalidRequestError} about the cursor, list again without one.
     */
    async list(options = {}) {
        return this.#service.list(this.#read("list", options));
    }
    /**
     * Revokes a lock whose holder is stuck: it can't be extended any more. The lock is free when the holder
     * releases it or its lease ends, so the next holder does not overlap with it.
     *
     * Rejects with a `NotHeldError` if the lock is free, or not held by this `acquisition`.
     */
    async revoke(options) {
        return this.#service.revoke(this.#read("revoke", options));
    }
    /**
     * Acquires a lock that is renewed until it is released.
     *
     * ```ts
     * await using lock = await everlock.lock({ key: "report" });
     * await write({ fencingToken: lock.fencingToken, signal: lock.signal });
     * ```
     *
     * Rejects like `acquire`. The signal in the options ends the wait for the lock, not the lock.
     *
     * With a `uuid`, an earlier `Lock` of this client with that uuid and one of the keys is lost.
     */
    async lock(options) {
        const own = this.#read("lock", options);
        checkHold(own);
        const note = own.renew !== false || this.#notesUnrenewed ? this.#processNote : undefined;
        const hold = await this.#service.hold(own, note, this.#onReleaseFailure);
        return new Lock(hold, hold.term);
    }
    /**
     * Runs a routine while a lock is held. The lock is renewed during the routine, and released
     * afterwards, also if the routine has upgraded or downgraded it. The routine gets the {@link Lock},
     * with its fencing token and a signal that is aborted if the lock is lost.
     *
     * The signal in the options ends only the wait for the lock. The lock is never released while the routine runs.
     *
     * Resolves with the result of the routine. Rejects
     * - like `acquire` if the lock was not acquired: the routine did not run;
     * - with the error of the routine;
     * - with a {@link LockLostError} if the lock was lost during the routine. Its `result` is the
     *   result of the routine.
     *
     * A release that fails is not an error: the lock ends with its lease. It is reported to the client's
     * `onReleaseFailure`.
     */
    async withLock(options, routine) {
        checkRoutine(routine);
        return await this.#runUnder(await this.lock(options), routine);
    }
    /**
     * Runs a scheduled job on one machine, and records its outcome, which `status` shows as `lastRun`.
     *
     * The job is skipped if a run began less than half a period ago, or is still going. The call waits through an outage
     * for an eighth of the period, and ten minutes at most. Otherwise it acts like `withLock`: an error of the routine is
     * recorded as a failure, and the call rejects with it.
     *
     * ```ts
     * const { ran } = await everlock.runJob({ key: "report", period: 86_400_000 }, (lock) => report(lock.signal));
     * ```
     */
    async runJob(options, routine) {
        checkRoutine(routine, "runJob");
        const { key, period, retries, lease, maxHold, note, signal } = this.#read("runJob", options);
        const own = { key, period, retries, lease, maxHold, note, signal, wait: 0 };
        checkSchedule(own);
        checkHold(own);
        let hold;
        try {
            hold = await this.#service.hold(own, this.#processNote, this.#onReleaseFailure);
        }
        catch (error) {
            // The reason of the signal may be an error of another lock.
            if (error instanceof ContendedError && error !== signal?.reason) {
                return { ran: false };
            }
            throw error;
        }
        const value = await this.#runUnder(new Lock(hold, hold.term), async (lock) => {
            // Other code may have blocked the event loop since the grant.
            lock.throwIfLost();
            try {
                const result = await routine(lock);
                hold.setOutcome("succeeded");
                return result;
            }
            catch (error) {
                hold.setOutcome("failed");
                throw error;
            }
        });
        return { ran: true, value };
    }
    async #runUnder(lock, routine) {
        let result;
        try {
            result = await routine(lock);
        }
        catch (error) {
            await disposeAcquisition(lock);
            throw error;
        }
        try {
            await releaseAcquisition(lock);
        }
        catch (error) {
            if (error instanceof LockLostError) {
                throw new LockLostError(error.message, error.cause, result, error.reason);
            }
            if (!(error instanceof EverlockError)) {
                throw error;
            }
            this.#onReleaseFailure(error);
        }
        return result;
    }
    /**
     * Waits until all releases have ended. It waits for those in the background for two request timeouts at most.
     *
     * Some platforms stop a function as soon as it has responded: `ctx.waitUntil(everlock.settled())`.
     */
    settled() {
        return this.#service.settled();
    }
    /**
     * Waits like `settled`, and then ends the client's work in the background. `@everlock/node` also disconnects, once no
     * lock or call is left. It never rejects, and a later call works as before.
     *
     * It releases no lock and ends no wait, since their work may still run. A lock that is held gets a warning, and stays
     * valid until its release.
     */
    async close() {
        const [first, ...others] = this.#claims.heldKeys();
        if (first !== undefined) {
            const locks = `the lock ${quoted(first)}${others.length > 0 ? ` and ${others.length} more` : ""}`;
            this.#warnings.report(`the client is closed while it holds ${locks}. That releases no lock, since its work may still run: release each lock first`);
        }
        await this.#service.close();
    }
    /** `await using` closes the client at the end of the block. */
    [Symbol.asyncDispose]() {
        return this.close();
    }
    #read(method, options) {
        // The warning comes first, since a misspelt option may be the cause of the error.
        if (typeof options === "object" && options !== null) {
            this.#warnings.checkOptions(method, options);
        }
        return copyOf(method, options);
    }
}
/** {@link Everlock} under the name of Evermind's client. */
export class Evermind extends Everlock {
    static { brand(this, "Evermind"); }
}
/** Programs without type checks may pass a URL, whose characters would all count as unknown options. */
function checkClientOptions(options) {
    if (typeof options !== "object" || options === null || Array.isArray(options) || options instanceof URL) {
        refuseRedisUrl(options);
        throw new ConfigurationError(`the options are ${describe(options)}: the client takes an object such as { endpoint: "http://127.0.0.1:8080" }`);
    }
}
/** Throws before the lock is taken, which would stay for its `minHold`. */
export function checkRoutine(routine, method = "withLock") {
    if (typeof routine !== "function") {
        throw new InvalidRequestError("invalid_request", `the second argument of ${method} is ${describe(routine)}: it takes a function`);
    }
}
/** The function that reports a failed release. It never throws. */
function releaseFailuresTo(hook, warnings) {
    checkHook("onReleaseFailure", hook);
    if (!isGiven(hook)) {
        return ({ message }) => warnings.report(message);
    }
    return (error) => callHook(hook, error, (cause) => warnings.report(`onReleaseFailure has failed with ${cause}, for this error: ${error.message}`));
}
/** The operations on the proxies that the options name. */
function proxyService(options, warnings) {
    const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
    if (!(timeoutMs > 0 && Number.isFinite(timeoutMs))) {
        throw new ConfigurationError(`timeoutMs is ${describe(timeoutMs)}: it takes a number of milliseconds above 0`);
    }
    const policy = retryPolicy(options.retry);
    for (const [name, value] of Object.entries(policy)) {
        if (!(value >= 0)) {
            throw new ConfigurationError(`retry.${name} is ${value}: it takes a number of at least 0`);
        }
    }
    const endpoints = new Endpoints(options.endpoint);
    const target = { endpoints, transport: transportOf(options) };
    checkPrefixVariable(options);
    const operations = new Operations(target, policy, timeoutMs, prefixOf(options), warnings);
    const limits = new Limits(prefixOf(options));
    return {
        check: (request, uuid) => limits.acquire(request, uuid),
        acquire: async (request) => (await operations.acquire(request, ownerOf(request))).body,
        hold: (request, note, onReleaseFailure) => acquireHold(operations, request, ownerOf(request, note), onReleaseFailure),
        extend: async (request) => (await operations.extend(request)).body,
        release: (request) => operations.release(request),
        status: (request) => operations.status(request),
        list: (request) => operations.list(request),
        revoke: (request) => operations.revoke(request),
        settled: () => operations.releases.settled(),
        close: () => operations.close(),
    };
}
/** Checks the times that the server may not see, or only after the lock was acquired. */
function checkHold({ lease, minHold, maxHold, timeLimit }) {
    checkTime("lease", minHold || isGiven(timeLimit) ? lease : undefined, MIN_LEASE);
    checkTime("minHold", minHold, 0);
    checkTime("maxHold", maxHold === Infinity ? undefined : maxHold, 1);
    if (isGiven(timeLimit)) {
        checkTimeLimit(timeLimit, { minHold, maxHold }, "minHold");
    }
}
function checkTime(name, value, least) {
    if (isGiven(value) && !(Number.isInteger(value) && value >= least)) {
        throw new InvalidRequestError("invalid_request", `${name} is ${describe(value)}: it takes an integer of at least ${least}`);
    }
}
/** Returns the response of the server if the error is a result with `softFail`; else throws it. */
function softened(options, error) {
    if (options.softFail && error instanceof EverlockError && error.body && SOFT_CODES.has(error.code)) {
        const { message } = error.body;
        return { ...error.body, code: error.code, message: typeof message === "string" ? message : error.message };
    }
    throw error;
}
function transportOf(options) {
    if (options.nodeHttp !== true) {
        return fetchTransport(fetcher(options.fetch), headers(options));
    }
    if (isGiven(options.fetch)) {
        throw new ConfigurationError("nodeHttp does not use the option fetch: remove one of the two");
    }
    return nodeTransport(headers(options));
}
function fetcher(given) {
    if (!isGiven(given) && typeof globalThis.fetch !== "function") {
        throw new ConfigurationError("there is no global fetch: set the option fetch");
    }
    return withoutCache(given ?? globalFetch);
}
function headers(options) {
    const headers = new Headers(options.headers ?? undefined);
    headers.set("content-type", "application/json");
    headers.set("accept", "application/json");
    if (isGiven(options.apiKey)) {
        try {
            headers.set("authorization", `Bearer ${options.apiKey}`);
        }
        catch {
            // The original message contains the key.
            throw new ConfigurationError("apiKey contains characters that are invalid in a header");
        }
    }
    return headers;
}
/** The first of these variables that is not blank. */
export function variableOf(environment, ...names) {
    const values = names.map((name) => environment[name]);
    return values.find((value) => typeof value === "string" && value.trim() !== "")?.trim();
}
function processEnvironment() {
    const { process } = globalThis;
    return process?.env ?? {};
}
