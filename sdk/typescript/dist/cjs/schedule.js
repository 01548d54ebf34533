"use strict";
/**
 * When a lock is renewed, and what its time limit means for its leases. All clients follow the same rules:
 * testing/scenarios/renewals.json has their cases.
 *
 * The functions read no clock. Times are in milliseconds.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.MIN_PAUSE = exports.MIN_LEASE = void 0;
exports.nextRenewal = nextRenewal;
exports.cutLease = cutLease;
exports.isTooNear = isTooNear;
exports.releaseAfter = releaseAfter;
/** The server's minimum for `lease`. */
exports.MIN_LEASE = 10;
/** The shortest time between two renewals. */
exports.MIN_PAUSE = 5;
/** The longest pause after a failure. With it, one failure leaves enough validity for an outage. */
const MAX_RETRY = 1_500;
/** The shortest time after which a renewal is slow. */
const MIN_SLOW = 50;
/** A renewal that a caller waits for is slow after this time, so that other servers get a turn. */
const AWAITED_SLOW = 3_000;
/** The time until the next renewal. */
function nextRenewal(after, { lease, left, took, within }) {
    switch (after) {
        case "success":
            return Math.max(Math.min((left + took) / 3 - took, lease / 3 - took, within - took), exports.MIN_PAUSE);
        case "success at the limit":
            // Further renewals gain no time. They notice a revocation, and store the lock again after a restart.
            return Math.max(Math.min(lease / 3, within) - took, exports.MIN_PAUSE);
        case "failure":
            // Several attempts must fit into a short pause.
            return Math.max(Math.min(left / 4, MAX_RETRY, within / 2 - took), exports.MIN_PAUSE);
        case "silence":
            return Math.min(Math.max(left / 3, MIN_SLOW), within);
        case "awaited silence":
            return Math.min(Math.max(left / 3, MIN_SLOW), within, AWAITED_SLOW);
    }
}
/**
 * Shortens a lease to the limit. It still covers the validity and its reserve for clock drift, since a server that has
 * lost the lock stores it again for this lease.
 */
function cutLease({ lease, left, untilLimit }, reserve) {
    return Math.min(Math.max(Math.floor(Math.max(untilLimit, left + reserve)), exports.MIN_LEASE), lease);
}
/** Whether the shortest lease would outlast both the limit and the validity. */
function isTooNear({ left, untilLimit }) {
    return Math.max(untilLimit, left) < exports.MIN_LEASE;
}
/**
 * The time until a lost lock is released: a request that the servers have executed late keeps it beyond its limit.
 * It is `undefined` if no lease reaches the limit.
 */
function releaseAfter({ lease, left, untilLimit }) {
    return untilLimit > lease ? undefined : Math.max(untilLimit, left, 0);
}
