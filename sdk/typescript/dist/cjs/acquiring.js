"use strict";
/** Acquires a lock for `lock` and `withLock`, with enough validity to begin the work. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.acquireHold = acquireHold;
const clock_js_1 = require("./clock.js");
const default_lease_js_1 = require("./default-lease.js");
const errors_js_1 = require("./errors.js");
const hold_js_1 = require("./hold.js");
const names_js_1 = require("./names.js");
const time_limit_js_1 = require("./time-limit.js");
const validity_js_1 = require("./validity.js");
const waiting_js_1 = require("./waiting.js");
/** Acquires a lock for this uuid, which is new unless the options have one. */
async function acquireHold(operations, given, uuid, onReleaseFailure) {
    const started = (0, clock_js_1.now)();
    const [wanted, timeLimit] = [given.lease ?? default_lease_js_1.DEFAULT_LEASE, given.timeLimit ?? Infinity];
    // The field comes first, since V8 is slow to add one to a copy.
    const uncut = { leaseUpTo: undefined, ...given };
    uncut.leaseUpTo = (0, default_lease_js_1.leaseUpToOf)(given);
    let options = timeLimit < wanted ? { ...uncut, lease: timeLimit } : uncut;
    let first;
    try {
        first = await operations.acquire(options, uuid, given.period ? waiting_js_1.waitForRun : waiting_js_1.waitFor);
    }
    catch (error) {
        if (options === uncut || (0, names_js_1.isGiven)(given.lease) || (0, time_limit_js_1.maxLeaseOf)(error) === undefined) {
            throw error;
        }
        // The server's default is the maximum lease, which ends before the limit.
        options = uncut;
        first = await operations.acquire(options, uuid);
    }
    const { renew = true, minHold = first.body.config.minHold ?? 0 } = options;
    // Renewals need not cover `minHold` again.
    const asked = options === uncut ? Math.min(first.body.config.lease, wanted) : wanted;
    try {
        const fresh = await valid(operations, options, first, () => Math.floor((0, waiting_js_1.longestWaitOf)(options) - (0, clock_js_1.elapsedSince)(started)));
        const [maxHold, hasOwnUuid] = [options.maxHold ?? Infinity, !(0, names_js_1.isGiven)(options.uuid)];
        // A server that ignores `leaseUpTo` sends no `renewalLease`.
        const { renewalLease, config } = fresh.body;
        const hasChosenLease = renewalLease !== undefined;
        const [firstLease, lease] = hasChosenLease ? [config.lease, (0, default_lease_js_1.withinMaxHold)(renewalLease, maxHold)] : [asked, asked];
        const limit = timeLimit === Infinity ? undefined : new time_limit_js_1.TimeLimit((0, validity_js_1.answeredAt)(fresh) + timeLimit, timeLimit <= Math.max(firstLease, renew ? 0 : minHold));
        const granted = renew ? fresh : await coveringMinimum(operations, options, fresh);
        return new hold_js_1.Hold(operations, granted, { renew, lease, hasChosenLease, minHold, maxHold, hasOwnUuid, onReleaseFailure }, limit);
    }
    catch (error) {
        if (!(0, names_js_1.isGiven)(options.uuid)) {
            operations.undo(first.body.config);
        }
        throw error;
    }
}
/** If a grant has expired on its way, or can't be renewed, the rest of the wait goes on. */
async function valid(operations, options, first, left) {
    const { lease, uuid } = first.body.config;
    let granted;
    try {
        granted = await refreshed(operations, options, first);
    }
    catch (error) {
        const wait = left();
        if (wait <= 0 || ![errors_js_1.ContendedError, errors_js_1.NotHeldError, errors_js_1.UnavailableError, errors_js_1.RateLimitedError].some((kind) => error instanceof kind)) {
            throw error;
        }
        return valid(operations, options, await operations.acquire({ ...options, wait }, uuid), left);
    }
    if ((0, validity_js_1.remaining)((0, validity_js_1.validityOf)(granted, lease)) === 0) {
        const key = JSON.stringify(String(options.key));
        const shortest = lease === options.timeLimit ? "time limit" : "lease";
        throw new errors_js_1.UnavailableError("unavailable", `the response took longer than the ${shortest}: choose a longer one (key ${key})`);
    }
    return granted;
}
/** Renews the lease if the response was slow, or did not say how long the server waited. */
async function refreshed(operations, options, first) {
    const { lease, uuid } = first.body.config;
    if ((0, validity_js_1.remaining)((0, validity_js_1.validityOf)(first, lease)) >= lease / 2) {
        return first;
    }
    // A second acquire with the same uuid renews the lease. With permits, it would wait behind other clients.
    const again = { ...options, uuid, lease, wait: undefined, retryAttempts: 0 };
    const isAlone = first.body.permit === undefined;
    return isAlone ? operations.acquire(again, uuid) : operations.prolong(first, lease, options.signal);
}
/** Makes a lock that is not renewed valid for its `minHold`, unless that is longer than the maximum lease. */
async function coveringMinimum(operations, { minHold = 0, signal }, granted) {
    try {
        return minHold > granted.body.config.lease ? await operations.prolong(granted, minHold, signal) : granted;
    }
    catch (error) {
        if (error instanceof errors_js_1.InvalidRequestError && error.code === "invalid_request") {
            return granted;
        }
        throw error;
    }
}
