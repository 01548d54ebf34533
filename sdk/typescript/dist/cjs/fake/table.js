"use strict";
/**
 * The holders and waiters of the test double.
 *
 * It uses only `Date` and `setTimeout`, which all fake timers replace. No timer repeats, so a test can run them all.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Table = exports.READERS = void 0;
exports.refusal = refusal;
const clock_js_1 = require("../clock.js");
const errors_js_1 = require("../errors.js");
const waiting_js_1 = require("../waiting.js");
/** The number of permits that stands for a read lock. */
exports.READERS = 10_000;
/** An error with a body, which `softFail` returns. */
function refusal(kind, code, reason, key) {
    const message = key === undefined ? reason : `${reason} (key ${JSON.stringify(String(key))})`;
    return new kind(code, message, { body: { code, message } });
}
/** The locks of one test double. */
class Table {
    /** After a change of these two, call `wake`. */
    busy = new Set();
    isUnavailable = false;
    #holders = new Set();
    /** The next attempt of each waiter, the earliest waiter first. */
    #waiters = new Map();
    #token = 0;
    /** Throws if a request would not be served. */
    admit({ key, signal }) {
        signal?.throwIfAborted();
        if (this.isUnavailable) {
            throw refusal(errors_js_1.UnavailableError, "unavailable", "the test has made the service unavailable", key);
        }
    }
    /** The holders of a key, or all. A test may have moved the clock without running timers, so it ends leases first. */
    holders(key) {
        for (const holder of this.#holders) {
            if (holder.endsAt <= Date.now()) {
                this.#expire(holder);
            }
        }
        return [...this.#holders].filter(({ keys }) => key === undefined || keys.includes(String(key)));
    }
    /** The requests that wait for a key. */
    waiters(key) {
        return [...this.#waiters.values()].filter((options) => keysOf(options).includes(String(key)));
    }
    /** The holder with this uuid. Throws a `NotHeldError` without one. */
    owned({ key, uuid }) {
        const holders = this.holders(key);
        const own = holders.find((holder) => holder.uuid === uuid);
        if (own === undefined) {
            throw refusal(errors_js_1.NotHeldError, holders.length > 0 ? "held_by_another" : "not_held", "this owner does not hold the lock", key);
        }
        return own;
    }
    /** Waits for a lock, or for its conversion. It then lasts for `lastsMs`, at least. */
    take(options, uuid, lastsMs) {
        this.holders();
        return new Promise((resolve, reject) => {
            const wait = (0, waiting_js_1.longestWaitOf)(options);
            const attempt = (isLast) => {
                try {
                    this.admit(options);
                    const holder = this.#grant(options, uuid);
                    if (holder !== undefined) {
                        this.endAt(holder, Math.max(holder.endsAt, Date.now() + lastsMs));
                        resolve(holder);
                    }
                    else if (isLast) {
                        reject(refusal(errors_js_1.ContendedError, "contended", "the lock is busy", options.key));
                    }
                    else {
                        return;
                    }
                }
                catch (error) {
                    reject(error);
                }
                cancelTimer?.();
                this.#waiters.delete(retry);
                options.signal?.removeEventListener("abort", retry);
            };
            const retry = () => attempt(!(wait > 0));
            const cancelTimer = wait > 0 ? (0, clock_js_1.timer)(wait, true, () => attempt(true)) : undefined;
            this.#waiters.set(retry, options);
            options.signal?.addEventListener("abort", retry);
            retry();
            if (options.downgrade) {
                this.wake();
            }
        });
    }
    /** Sets the end of a lease. */
    endAt(holder, endsAt) {
        const delay = endsAt - Date.now();
        holder.endsAt = endsAt;
        holder.cancelTimer?.();
        holder.cancelTimer = delay <= clock_js_1.MAX_DELAY ? (0, clock_js_1.timer)(delay, false, () => this.#expire(holder)) : undefined;
    }
    /** Ends a holder's work. Its lock stays until the given time. */
    finish(holder, staysUntil) {
        holder.isFinished = true;
        if (staysUntil > Date.now()) {
            this.endAt(holder, staysUntil);
        }
        else {
            holder.cancelTimer?.();
            this.#holders.delete(holder);
        }
        this.wake();
    }
    /** Like `finish`, and tells a holder that still works. */
    lose(holder, reason, staysUntil = 0) {
        const { isFinished, keys } = holder;
        this.finish(holder, staysUntil);
        if (!isFinished) {
            holder.lost.abort(new errors_js_1.LockLostError(`the lock was lost: ${reason} (key ${JSON.stringify(keys[0])})`, undefined));
        }
    }
    /** Lets each waiter try again. */
    wake() {
        for (const retry of this.#waiters.keys()) {
            retry();
        }
    }
    #expire(holder) {
        this.lose(holder, "its lease ended", holder.isFinished ? 0 : holder.staysUntil);
    }
    #grant(options, uuid) {
        const { upgrade, downgrade, upgradable } = options;
        const keys = keysOf(options);
        const present = [...this.#holders].filter((holder) => holder.keys.some((key) => keys.includes(key)));
        const own = present.find((holder) => holder.uuid === uuid && !holder.isFinished && keys.every((key) => holder.keys.includes(key)));
        if ((upgrade && !own?.isUpgradable) || (downgrade && own === undefined)) {
            throw refusal(errors_js_1.NotHeldError, "not_held", `this owner has no ${upgrade ? "upgradable " : ""}lock to convert`, options.key);
        }
        const permits = options.shared || upgradable || downgrade ? exports.READERS : options.permits ?? undefined;
        if (own !== undefined && own.permits === permits) {
            return own;
        }
        const others = present.filter((holder) => holder !== own);
        const permitNumbers = freePermits(others, permits, options.take ?? 1);
        const isBusy = !downgrade && keys.some((key) => this.busy.has(key));
        if (permitNumbers === undefined || isBusy || (upgradable && others.some(({ isUpgradable }) => isUpgradable))) {
            return undefined;
        }
        this.#token += 1;
        const since = Date.now();
        const holder = Object.assign(own ?? { keys, uuid, since, endsAt: since, staysUntil: since + (options.minHold ?? 0), lost: new AbortController() }, { token: this.#token, permits, permitNumbers, isUpgradable: upgradable === true, isFinished: false });
        this.#holders.add(holder);
        return holder;
    }
}
exports.Table = Table;
function keysOf({ key, also }) {
    return [key, ...(also ?? [])].map(String);
}
/** The permits that a request gets beside other holders: none for a writer, and `undefined` if it must wait. */
function freePermits(others, permits, take) {
    if (permits === undefined) {
        return others.length === 0 ? [] : undefined;
    }
    const taken = new Set(others.flatMap(({ permitNumbers }) => permitNumbers));
    const length = taken.size + take;
    if (length > Math.min(permits, ...others.map((holder) => holder.permits ?? 0))) {
        return undefined;
    }
    return Array.from({ length }, (_, index) => index + 1).filter((number) => !taken.has(number)).slice(0, take);
}
