"use strict";
/**
 * Decides when a lock is renewed.
 *
 * A slow renewal is not given up, but joined by another one. Its response may have arrived already, while the
 * program blocks the event loop.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Renewals = void 0;
exports.renewWithinOf = renewWithinOf;
const clock_js_1 = require("./clock.js");
/** The lease is extended after this fraction of it. Two more attempts fit into the rest. */
const RENEW_AFTER = 1 / 3;
/** After a failure, the lease is extended again after this fraction of the remaining time. */
const RETRY_AFTER = 1 / 4;
/** Without a response, it is extended again after this fraction of the remaining time. */
const SLOW_AFTER = 1 / 2;
/** The shortest time between two renewals, in milliseconds. */
const MIN_PAUSE = 20;
/** The shortest time after which a renewal is slow, in milliseconds. */
const MIN_SLOW = 50;
/** A renewal that a caller waits for is slow after this many milliseconds, so that other servers get a turn. */
const AWAITED_SLOW = 3_000;
/** A lower `renewWithin` counts as this many milliseconds. No proxy sends one. */
const MIN_WITHIN = 100;
/** After a failure, this fraction of `renewWithin` is the limit, so that several attempts fit into a short pause. */
const RETRY_WITHIN = 1 / 2;
/** How long a release or a downgrade waits for the renewals in progress, in milliseconds. */
const FINISH_WITHIN = 500;
/** The longest time between the starts of two renewals that a response allows, in milliseconds. */
function renewWithinOf({ renewWithin }) {
    return typeof renewWithin === "number" && renewWithin > 0 ? Math.max(renewWithin, MIN_WITHIN) : Infinity;
}
/** The renewals of one lock. */
class Renewals {
    #lock;
    #cancelled = new AbortController();
    #inProgress = new Set();
    #cancelTimer = () => { };
    #isStopped = false;
    /** The start of the last renewal, or else the grant, on the monotonic clock. */
    #beganAt = performance.now();
    constructor(lock) {
        this.#lock = lock;
    }
    /** Renews the lock from now on. */
    start() {
        const lease = this.#lock.lease();
        this.#schedule(Math.max(Math.min(lease * RENEW_AFTER, this.#lock.remainingMs() * SLOW_AFTER), MIN_PAUSE));
    }
    /** Renews the lock at once, after its `withinMs` has fallen or its time limit has moved. */
    hurry() {
        this.#schedule(0);
    }
    /** Sends no more renewals, and gives those in progress a moment to end. */
    async finish() {
        this.#stop();
        if (this.#inProgress.size > 0) {
            const cancelTimeout = (0, clock_js_1.timer)(FINISH_WITHIN, true, () => this.cancel());
            await Promise.all(this.#inProgress).finally(cancelTimeout);
        }
    }
    /** Sends no more renewals, and aborts those in progress. */
    cancel() {
        this.#stop();
        this.#cancelled.abort();
    }
    #stop() {
        this.#isStopped = true;
        this.#cancelTimer();
    }
    #schedule(wantedMs, withinMs = this.#lock.withinMs()) {
        const delayMs = Math.min(wantedMs, Math.ceil(this.#beganAt + withinMs - performance.now()));
        this.#cancelTimer();
        if (this.#isStopped) {
            return;
        }
        if (delayMs > 0) {
            this.#cancelTimer = (0, clock_js_1.timer)(delayMs, false, () => this.#renew());
        }
        else {
            // A timer would cost another turn of the event loop.
            this.#renew();
        }
    }
    #renew() {
        const remainingMs = this.#lock.remainingMs();
        if (remainingMs > 0) {
            const longest = Math.min(this.#lock.withinMs(), this.#lock.isAwaited() ? AWAITED_SLOW : Infinity);
            const slowMs = Math.min(Math.max(remainingMs * SLOW_AFTER, MIN_SLOW), longest);
            const renewal = this.#lock.renew(this.#cancelled.signal, slowMs).then((tookMs) => {
                this.#inProgress.delete(renewal);
                return this.#ended(tookMs);
            });
            this.#inProgress.add(renewal);
            this.#beganAt = performance.now();
            this.#schedule(slowMs);
        }
    }
    #ended(tookMs) {
        if (this.#lock.isAwaited()) {
            this.#schedule(MIN_PAUSE);
        }
        else if (tookMs === undefined) {
            this.#schedule(Math.max(this.#lock.remainingMs() * RETRY_AFTER, MIN_PAUSE), this.#lock.withinMs() * RETRY_WITHIN);
        }
        else {
            this.#schedule(Math.max(this.#lock.lease() * RENEW_AFTER, MIN_PAUSE) - tookMs);
        }
    }
}
exports.Renewals = Renewals;
