"use strict";
/**
 * Refuses the requests that a proxy refuses, without asking one. Times are in milliseconds.
 *
 * Invariant: it accepts each request that a proxy with the same maximum lease and wait accepts.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Limits = void 0;
exports.checkSchedule = checkSchedule;
const default_lease_js_1 = require("./default-lease.js");
const errors_js_1 = require("./errors.js");
const kinds_js_1 = require("./kinds.js");
const names_js_1 = require("./names.js");
const operations_js_1 = require("./operations.js");
const waiting_js_1 = require("./waiting.js");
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
class Limits {
    #prefix;
    #maxLease;
    #maxWait;
    constructor(prefix, maxLease = default_lease_js_1.LONGEST_LEASE, maxWait = LONGEST_WAIT) {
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
        checkInteger("leaseUpTo", options.leaseUpTo, MIN_LEASE, default_lease_js_1.LONGEST_LEASE);
        checkInteger("minHold", minHold, 0, (0, kinds_js_1.hasLeaseAsMinimum)(options) ? this.#maxLease : MAX_MIN_HOLD);
        checkInteger("take", take, 1, upgradable || downgrade ? 1 : (0, kinds_js_1.permitsOf)(options) ?? 1);
        checkWait(options, this.#maxWait);
        if (options.period) {
            checkSchedule(options);
        }
    }
    extend(options) {
        const { lease, extendBy, validFor, permits, shared, minHold } = options;
        this.release({ ...options, minHold: (0, names_js_1.isGiven)(permits) || shared ? undefined : minHold });
        demand((0, names_js_1.isGiven)(extendBy ?? lease), "lease and extendBy are missing: it takes one of them");
        checkInteger("extendBy", extendBy, 1, this.#maxLease);
        checkInteger("lease", (0, names_js_1.isGiven)(extendBy) ? undefined : lease, MIN_LEASE, this.#maxLease);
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
        demand(!(0, names_js_1.isGiven)(cursor), "the cursor is not from a list with this prefix: list again without a cursor");
    }
    revoke({ key, acquisition }) {
        this.key(key);
        const isValid = typeof acquisition === "string" ? /^\d{16}$/.test(acquisition) : !(0, names_js_1.isGiven)(acquisition);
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
        checkInteger("permits", lock.permits, 1, kinds_js_1.READERS);
        demand(/^\d+(\.\d+)*$/.test((0, operations_js_1.stepOf)(lock) ?? "0"), "step is not valid: it takes the step of an earlier response");
    }
}
exports.Limits = Limits;
/** Throws an `InvalidRequestError` unless these are the period and the retries of a job. */
function checkSchedule({ period, retries }) {
    demand((0, names_js_1.isGiven)(period), "period is missing: it takes the milliseconds between two starts of the job");
    checkInteger("period", period, MIN_PERIOD, 2 * MAX_MIN_HOLD);
    checkInteger("retries", retries, 0, MAX_JOB_RETRIES);
}
function checkWait(options, maxWait) {
    const { retryAttempts, retryDelay, retryJitter, fifo, keepPlace, place, precedence } = options;
    const wait = options.wait === Infinity ? undefined : options.wait;
    // Without `retryAttempts`, the client splits a long wait.
    checkInteger("wait", wait, 0, (0, names_js_1.isGiven)(retryAttempts) ? maxWait : Number.MAX_SAFE_INTEGER);
    checkInteger("retryAttempts", retryAttempts, 0, MAX_RETRIES);
    checkInteger("retryDelay", retryDelay, 0, HOUR);
    checkInteger("retryJitter", retryJitter, 0, HOUR);
    if ((0, names_js_1.isGiven)(retryAttempts)) {
        checkInteger("retryAttempts × (retryDelay + retryJitter)", (0, waiting_js_1.longestWaitOf)(options), 0, maxWait);
    }
    demand(fifo === true || !keepPlace, "keepPlace needs fifo: set it to true");
    demand(!(0, names_js_1.isGiven)(place) || (fifo === true && /^[\da-f]{32}$/.test(place)), "place needs fifo, and the place of an earlier response");
    if ((0, names_js_1.isGiven)(precedence)) {
        checkText("precedence", precedence, MAX_PRECEDENCE_BYTES);
    }
}
function checkConflicts(options) {
    const given = { ...options, also: options.also?.some((key) => String(key) !== String(options.key)) };
    const has = (name) => (0, names_js_1.isGiven)(given[name]) && given[name] !== false;
    for (const [name, ...others] of CONFLICTS) {
        demand(!has(name) || !others.some(has), `${name} can't be combined with ${others.find(has)}`);
    }
}
function checkInteger(name, value, least, most) {
    if (typeof value === "number" && !Number.isFinite(value)) {
        // A client does not send these, so the error has no status.
        throw new errors_js_1.InvalidRequestError("invalid_request", `${name} is ${value}: it takes a whole number`);
    }
    const isValid = !(0, names_js_1.isGiven)(value) || (Number.isInteger(value) && least <= value && value <= most);
    demand(isValid, `${name} is ${(0, names_js_1.describe)(value)}: it takes a whole number from ${least} to ${most}`);
}
function checkText(name, value, most) {
    // Jest's jsdom has no `TextEncoder`.
    const bytes = typeof value === "string" && !/\p{Surrogate}/u.test(value) ? encodeURI(value).replace(/%../g, "_").length : 0;
    demand(bytes >= 1 && bytes <= most, `${name} takes a string of 1 to ${most} bytes of UTF-8`);
}
function demand(holds, message) {
    if (!holds) {
        throw new errors_js_1.InvalidRequestError("invalid_request", message, { status: 400, body: { code: "invalid_request", message } });
    }
}
