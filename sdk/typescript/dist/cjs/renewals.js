"use strict";
/**
 * Renews a lock at the times of `schedule.ts`.
 *
 * A slow renewal is not given up, but joined by another one. Its response may have arrived already, while the
 * program blocks the event loop.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Renewals = void 0;
exports.renewWithinOf = renewWithinOf;
const abort_js_1 = require("./abort.js");
const clock_js_1 = require("./clock.js");
const schedule_js_1 = require("./schedule.js");
/** The time between two renewals while a caller waits for one, in milliseconds. */
const AWAITED_PAUSE = 20;
/** A lower `renewWithin` counts as this many milliseconds. No proxy sends one. */
const MIN_WITHIN = 100;
/** How long a release or a downgrade waits for the renewals in progress, in milliseconds. */
const FINISH_WITHIN = 500;
/** The longest time between the starts of two renewals that a response allows, in milliseconds. */
function renewWithinOf({ renewWithin }) {
    return typeof renewWithin === "number" && renewWithin > 0 ? Math.max(renewWithin, MIN_WITHIN) : Infinity;
}
/** The renewals of one lock. */
class Renewals {
    #lock;
    #cancelled = new abort_js_1.Abort();
    #inProgress = new Set();
    #cancelTimer = () => { };
    #isStopped = false;
    /** The start of the last renewal on the monotonic clock. */
    #beganAt = 0;
    /** When a renewal has last followed a late response at once, on the same clock. */
    #caughtUpAt = 0;
    constructor(lock) {
        this.#lock = lock;
    }
    /** Renews the lock from now on. Its lease began this long ago. */
    start(ageMs) {
        this.#schedule(this.#next("success", ageMs));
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
    #next(after, took) {
        const lock = this.#lock;
        return (0, schedule_js_1.nextRenewal)(after, { lease: lock.lease(), left: lock.remainingMs(), took, within: lock.withinMs() });
    }
    #schedule(delayMs) {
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
        if (this.#lock.remainingMs() > 0) {
            const slowMs = this.#next(this.#lock.isAwaited() ? "awaited silence" : "silence", 0);
            const beganAt = performance.now();
            const renewal = this.#lock.renew(this.#cancelled.signal, slowMs).then((tookMs) => {
                this.#inProgress.delete(renewal);
                return this.#ended(beganAt, tookMs);
            });
            this.#inProgress.add(renewal);
            this.#beganAt = beganAt;
            this.#schedule(slowMs);
        }
    }
    #ended(beganAt, tookMs) {
        if (this.#lock.isAwaited()) {
            this.#schedule(AWAITED_PAUSE);
        }
        else if (tookMs === undefined) {
            this.#schedule(this.#next("failure", performance.now() - this.#beganAt));
        }
        else {
            const delayMs = this.#next(this.#lock.isAtLimit() ? "success at the limit" : "success", tookMs);
            // If the program blocks the event loop, even the shortest pause costs a turn, and a new connection needs two more.
            // Of the responses that were under way together, only one skips the pause, so that the requests don't multiply.
            const catchesUp = delayMs === schedule_js_1.MIN_PAUSE && tookMs >= schedule_js_1.MIN_PAUSE && beganAt >= this.#caughtUpAt;
            if (catchesUp) {
                this.#caughtUpAt = performance.now();
            }
            this.#schedule(catchesUp ? 0 : delayMs);
        }
    }
}
exports.Renewals = Renewals;
