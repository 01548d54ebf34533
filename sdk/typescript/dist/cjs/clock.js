"use strict";
/**
 * Reads the time and waits.
 *
 * Elapsed time is measured with two clocks, and the larger result counts: the monotonic clock may
 * stop while the machine is suspended, and the wall clock may be set back. So a lock may count as
 * expired too early, but never too late.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.MAX_DELAY = void 0;
exports.now = now;
exports.elapsedSince = elapsedSince;
exports.timer = timer;
exports.sleep = sleep;
exports.endsInTime = endsInTime;
exports.untilAborted = untilAborted;
const abort_js_1 = require("./abort.js");
/** The longest delay that `setTimeout` accepts. */
exports.MAX_DELAY = 2 ** 31 - 1;
/** The present. */
function now() {
    return { monotonic: performance.now(), wall: Date.now() };
}
/** Milliseconds since a moment. */
function elapsedSince(moment) {
    return Math.max(performance.now() - moment.monotonic, Date.now() - moment.wall, 0);
}
/**
 * Calls back after a delay, and returns a function that cancels this.
 *
 * @param keepsAlive - Whether a process without other work waits for the timer.
 */
function timer(delayMs, keepsAlive, callback) {
    const handle = setTimeout(callback, Math.min(Math.max(delayMs, 0), exports.MAX_DELAY));
    if (!keepsAlive && typeof handle === "object" && handle !== null && "unref" in handle) {
        handle.unref();
    }
    return () => {
        clearTimeout(handle);
    };
}
/** Waits. Rejects with the signal's reason if the signal is aborted. */
async function sleep(delayMs, signal, keepsAlive = true) {
    let cancel = () => { };
    const delay = new Promise((resolve) => {
        cancel = timer(delayMs, keepsAlive, resolve);
    });
    await untilAborted(delay, signal).finally(cancel);
}
/** Waits for a promise for up to this time, and keeps the process alive meanwhile. Returns whether it has settled. */
function endsInTime(promise, withinMs) {
    return new Promise((resolve) => {
        const cancel = timer(withinMs, true, () => resolve(false));
        const end = () => {
            cancel();
            resolve(true);
        };
        promise.then(end, end);
    });
}
/** Settles like the promise, or rejects with the signal's reason as soon as the signal is aborted. */
function untilAborted(promise, signal) {
    if (signal === undefined) {
        return promise;
    }
    return new Promise((resolve, reject) => {
        const abort = () => {
            reject(signal.reason);
        };
        promise.then(resolve, reject).finally((0, abort_js_1.onAbort)(signal, abort));
        if (signal.aborted) {
            abort();
        }
    });
}
