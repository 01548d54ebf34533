/**
 * Refuses the requests that a proxy refuses, without asking one. Times are in milliseconds.
 *
 * Invariant: it accepts each request that a proxy with the same maximum lease and wait accepts.
 */
import { LONGEST_LEASE } from "./default-lease.js";
import { InvalidRequestError } from "./errors.js";
import { READERS, hasLeaseAsMinimum, permitsOf } from "./kinds.js";
import { describe, isGiven } from "./names.js";
import { stepOf } from "./operations.js";
import { longestWaitOf } from "./waiting.js";
const HOUR = 3_600_000;
const MIN_LEASE = 10;
/** No proxy allows a longer wait for one request. */
const LONGEST_WAIT = 24 * HOUR;
const MAX_MIN_HOLD = 31 * 24 * HOUR;
const MIN_PERIOD = 1_000;
const MAX_JOB_RETRIES = 10;
const MAX_RETRIES = 100_000;
const MAX_ALSO = 99;
const MAX_KEY_BYTES = 512;
const MAX_UUID_BYTES = 128;
const MAX_PRECEDENCE_BYTES = 64;
const FLAGS = ["fifo", "shared", "exclusive", "upgradable", "upgrade", "downgrade", "keepPlace", "keepPrecedence"];
/** The first option of each row can't be combined with the others. */
const CONFLICTS = [
    ["also", "fifo", "permits", "shared", "exclusive", "upgradable", "upgrade", "downgrade"],
    ["permits", "shared", "exclusive", "upgradable", "upgrade", "downgrade"],
    ["exclusive", "shared", "upgradable", "downgrade"],
    ["upgrade", "fifo", "shared", "upgradable", "downgrade", "minHold"],
    ["downgrade", "fifo", "upgradable"],
];
/** Each method throws an `InvalidRequestError`, or does nothing. */
export class Limits {
    #prefix;
    #maxLease;
    #maxWait;
    constructor(prefix, maxLease = LONGEST_LEASE, maxWait = LONGEST_WAIT) {
        this.#prefix = prefix;
        this.#maxLease = maxLease;
        this.#maxWait = maxWait;
    }
    acquire(options, uuid) {
        const { lease, minHold, take, upgradable, downgrade } = options;
        this.#lock({ ...options, uuid });
        FLAGS.forEach((name) => demand(typeof (options[name] ?? false) === "boolean", `${name} takes true or false`));
        checkConflicts(options);
        checkInteger("lease", lease, MIN_LEASE, this.#maxLease);
        checkInteger("leaseUpTo", options.leaseUpTo, MIN_LEASE, LONGEST_LEASE);
        checkInteger("minHold", minHold, 0, hasLeaseAsMinimum(options) ? this.#maxLease : MAX_MIN_HOLD);
        checkInteger("take", take, 1, upgradable || downgrade ? 1 : permitsOf(options) ?? 1);
        checkWait(options, this.#maxWait);
        if (options.period) {
            checkSchedule(options);
        }
    }
    extend(options) {
        const { lease, extendBy, validFor, permits, shared, minHold } = options;
        this.release({ ...options, minHold: isGiven(permits) || shared ? undefined : minHold });
        demand(isGiven(extendBy ?? lease), "lease and extendBy are missing: it takes one of them");
        checkInteger("extendBy", extendBy, 1, this.#maxLease);
        checkInteger("lease", isGiven(extendBy) ? undefined : lease, MIN_LEASE, this.#maxLease);
        checkInteger("validFor", validFor, 0, MAX_MIN_HOLD);
    }
    release(options) {
        const { key, also, permits, shared, minHold } = options;
        this.#lock(options);
        checkConflicts({ key, also, permits, shared });
        checkInteger("minHold", minHold, 0, MAX_MIN_HOLD);
        demand(!minHold || !(permits || shared), "minHold can't be combined with permits or shared here: the lease covers it");
    }
    list({ prefix, cursor }) {
        if (prefix) {
            this.key(prefix, "prefix");
        }
        demand(!isGiven(cursor), "the cursor is not from a list with this prefix: list again without a cursor");
    }
    revoke({ key, acquisition }) {
        this.key(key);
        const isValid = typeof acquisition === "string" ? /^\d{16}$/.test(acquisition) : !isGiven(acquisition);
        demand(isValid, "acquisition is malformed: it takes the 16 digits that a list of locks shows");
    }
    key(key, name = "key") {
        checkText(name, this.#prefix + key, MAX_KEY_BYTES);
    }
    #lock(lock) {
        this.key(lock.key);
        lock.also?.forEach((key) => this.key(key, "a key in also"));
        checkInteger("the number of keys in also", lock.also?.length, 0, MAX_ALSO);
        // An object, such as a database id, may be a string in JSON.
        checkText("uuid", JSON.parse(JSON.stringify(lock.uuid ?? null)), MAX_UUID_BYTES);
        checkInteger("permits", lock.permits, 1, READERS);
        demand(/^\d+(\.\d+)*$/.test(stepOf(lock) ?? "0"), "step is not valid: it takes the step of an earlier response");
    }
}
/** Throws an `InvalidRequestError` unless these are the period and the retries of a job. */
export function checkSchedule({ period, retries }) {
    demand(isGiven(period), "period is missing: it takes the milliseconds between two starts of the job");
    checkInteger("period", period, MIN_PERIOD, 2 * MAX_MIN_HOLD);
    checkInteger("retries", retries, 0, MAX_JOB_RETRIES);
}
function checkWait(options, maxWait) {
    const { retryAttempts, retryDelay, retryJitter, fifo, keepPlace, place, precedence } = options;
    const wait = options.wait === Infinity ? undefined : options.wait;
    // Without `retryAttempts`, the client splits a long wait.
    checkInteger("wait", wait, 0, isGiven(retryAttempts) ? maxWait : Number.MAX_SAFE_INTEGER);
    checkInteger("retryAttempts", retryAttempts, 0, MAX_RETRIES);
    checkInteger("retryDelay", retryDelay, 0, HOUR);
    checkInteger("retryJitter", retryJitter, 0, HOUR);
    if (isGiven(retryAttempts)) {
        checkInteger("retryAttempts × (retryDelay + retryJitter)", longestWaitOf(options), 0, maxWait);
    }
    demand(fifo === true || !keepPlace, "keepPlace needs fifo: set it to true");
    demand(!isGiven(place) || (fifo === true && /^[\da-f]{32}$/.test(place)), "place needs fifo, and the place of an earlier response");
    if (isGiven(precedence)) {
        checkText("precedence", precedence, MAX_PRECEDENCE_BYTES);
    }
}
function checkConflicts(options) {
    const given = { ...options, also: options.also?.some((key) => String(key) !== String(options.key)) };
    const has = (name) => isGiven(given[name]) && given[name] !== false;
    for (const [name, ...others] of CONFLICTS) {
        demand(!has(name) || !others.some(has), `${name} can't be combined with ${others.find(has)}`);
    }
}
function checkInteger(name, value, least, most) {
    if (typeof value === "number" && !Number.isFinite(value)) {
        // A client does not send these, so the error has no status.
        throw new InvalidRequestError("invalid_request", `${name} is ${value}: it takes a whole number`);
    }
    const isValid = !isGiven(value) || (Number.isInteger(value) && least <= value && value <= most);
    demand(isValid, `${name} is ${describe(value)}: it takes a whole number from ${least} to ${most}`);
}
function checkText(name, value, most) {
    // Jest's jsdom has no `TextEncoder`.
    const bytes = typeof value === "string" && !/\p{Surrogate}/u.test(value) ? encodeURI(value).replace(/%../g, "_").length : 0;
    demand(bytes >= 1 && bytes <= most, `${name} takes a string of 1 to ${most} bytes of UTF-8`);
}
function demand(holds, message) {
    if (!holds) {
        throw new InvalidRequestError("invalid_request", message, { status: 400, body: { code: "invalid_request", message } });
    }
}
