/**
 * The holders and waiters of the test double.
 *
 * It uses only `Date` and `setTimeout`, which all fake timers replace. No timer repeats, so a test can run them all.
 */
import { MAX_DELAY, timer } from "../clock.js";
import { ContendedError, NotHeldError, UnavailableError } from "../errors.js";
import { permitsOf } from "../kinds.js";
import { stepOf } from "../operations.js";
import { REACHED, lossOf } from "../time-limit.js";
import { longestWaitOf } from "../waiting.js";
import { configOf, leaseOf, minHoldOf, refusal } from "./answers.js";
import { Runs } from "./runs.js";
/** Real tokens and steps are about the microseconds since 1970, and have gaps. */
const FIRST_NUMBER = 1_800_000_000_000_000;
const GAP = 64;
/** The time until a key is free, unless it is renewed or released. */
export function remainingOf({ endsAt, staysUntil, lease, isFinished }) {
    return Math.max(endsAt === Infinity ? lease : endsAt - Date.now(), isFinished ? 0 : staysUntil - Date.now());
}
/** The part of the owner after its `#`. */
export function noteOf({ uuid }) {
    return /#(.*)/s.exec(uuid)?.[1] ?? null;
}
/** The locks of one test double. */
export class Table {
    /** After a change of these two, call `wake`. */
    busy = new Set();
    isUnavailable = false;
    runs = new Runs();
    #holders = new Set();
    /** The next attempt of each waiter, the earliest waiter first. */
    #waiters = new Map();
    #number = FIRST_NUMBER;
    /** Throws if a request would not be served. */
    admit({ key, signal }) {
        signal?.throwIfAborted();
        if (this.isUnavailable) {
            throw refusal(UnavailableError, "unavailable", "the test has made the service unavailable", key);
        }
    }
    /** The holders of a key, or all. A test may have moved the clock without running timers, so it ends leases first. */
    holders(key) {
        for (const holder of this.#holders) {
            if (holder.endsAt <= Date.now()) {
                this.#expire(holder);
            }
        }
        return [...this.#holders].filter((holder) => key === undefined || holder.key === String(key));
    }
    /** The requests that wait for a key. */
    waiters(key) {
        return [...this.#waiters.values()].filter((options) => keysOf(options).includes(String(key)));
    }
    /** A new token or step. */
    nextNumber() {
        this.#number += GAP;
        return this.#number;
    }
    /** The holder of a key with the uuid, the kind and the step of this lock. */
    owned(key, lock) {
        const [isAlone, step] = [!lock.shared && !lock.permits, Number(stepOf(lock)) || Infinity];
        return this.holders(key).find(({ uuid, permits, firstStep }) => uuid === lock.uuid && (permits === undefined) === isAlone && firstStep <= step);
    }
    /** The error for a key without the holder that a request has named. */
    notHeld(key) {
        return refusal(NotHeldError, this.holders(key).length > 0 ? "held_by_another" : "not_held", "this owner does not hold the lock", key);
    }
    /** Waits for a lock, or for its conversion. It then lasts for `lastsMs`, at least. */
    take(options, uuid, lastsMs, lost = new AbortController(), timeLimit) {
        this.holders();
        return new Promise((resolve, reject) => {
            const wait = longestWaitOf(options);
            const attempt = (isLast) => {
                try {
                    lost.signal.throwIfAborted();
                    this.admit(options);
                    const holders = this.#grant(options, uuid, lost, retry);
                    if (holders !== undefined) {
                        for (const holder of holders) {
                            holder.limitAt = timeLimit === undefined ? holder.limitAt : Date.now() + timeLimit;
                            this.extendTo(holder, Date.now() + lastsMs);
                        }
                        resolve(holders);
                    }
                    else if (isLast || (options.period !== undefined && this.runs.standbyOf(options) === 0)) {
                        reject(this.#contended(options, uuid));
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
                options.signal?.removeEventListener("abort", leave);
            };
            const retry = () => attempt(!(wait > 0));
            const leave = () => {
                attempt(true);
                this.wake();
            };
            // The timer of an endless wait only keeps the process alive.
            const cancelTimer = wait > 0 ? timer(wait, true, wait === Infinity ? retry : leave) : undefined;
            this.#waiters.set(retry, options);
            options.signal?.addEventListener("abort", leave);
            retry();
            if (options.downgrade) {
                this.wake();
            }
        });
    }
    /** Makes a lease last until this time at least, or until its time limit. */
    extendTo(holder, endsAt) {
        this.endAt(holder, Math.max(holder.endsAt, Math.min(endsAt, holder.limitAt ?? Infinity)));
    }
    /** Sets the end of a lease. */
    endAt(holder, endsAt) {
        const delay = endsAt - Date.now();
        holder.endsAt = endsAt;
        holder.cancelTimer?.();
        holder.cancelTimer = delay <= MAX_DELAY ? timer(delay, false, () => this.#expire(holder)) : undefined;
    }
    /** Ends a holder's work. Its lock stays until the given time. */
    finish(holder, staysUntil) {
        if (!this.#holders.has(holder)) {
            return;
        }
        holder.isFinished = true;
        this.runs.end(holder, {});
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
        const { isFinished } = holder;
        this.finish(holder, staysUntil);
        if (!isFinished) {
            tell(holder, reason);
        }
    }
    /** Tells a holder that still works, whose lock stays until its release or the end of its lease. */
    revoke(holder) {
        holder.isRevoked = true;
        if (holder.isFinished) {
            holder.endsAt = Date.now();
            this.finish(holder, 0);
        }
        else {
            this.endAt(holder, Date.now() + remainingOf(holder));
            tell(holder, "it was revoked");
        }
    }
    /** Lets each waiter try again. */
    wake() {
        for (const retry of this.#waiters.keys()) {
            retry();
        }
    }
    #expire(holder) {
        this.lose(holder, holder.endsAt >= (holder.limitAt ?? Infinity) ? REACHED : "its lease ended", holder.isFinished ? 0 : holder.staysUntil);
    }
    #present(keys) {
        return [...this.#holders].filter(({ key }) => keys.includes(key));
    }
    #contended(options, uuid) {
        const present = this.#present(keysOf(options));
        const first = present.reduce((one, other) => (one && remainingOf(one) <= remainingOf(other) ? one : other), present[0]);
        // A writer learns nothing about the readers or permits in its way.
        const holder = first && (first.permits === undefined || permitsOf(options) !== undefined) && noteOf(first);
        const blocker = first && { retryAfter: remainingOf(first), ...(holder && { holder }) };
        const fields = { config: configOf(options, uuid), lockAcquisitionAttempts: 1, ...blocker };
        return refusal(ContendedError, "contended", "the lock is busy", options.key, fields);
    }
    #grant(options, uuid, lost, waiter) {
        const [keys, permits] = [keysOf(options), permitsOf(options)];
        const present = this.#present(keys);
        const own = ownAmong(present, options, uuid);
        const others = present.filter((holder) => !own.includes(holder));
        const isRepeated = own.length === keys.length && own.every((holder) => holder.permits === permits);
        const permitNumbers = isRepeated ? own[0]?.permitNumbers : freePermits(others, permits, options.take ?? 1);
        const isBusy = !isRepeated && !options.downgrade && (keys.some((key) => this.busy.has(key)) || this.runs.isUsedUp(options));
        const isSecondUpgradable = options.upgradable && others.some(({ isUpgradable }) => isUpgradable);
        if (permitNumbers === undefined || isBusy || isSecondUpgradable || (own.length === 0 && !this.#hasTurn(waiter, options, present.length > 0))) {
            return undefined;
        }
        const [since, step] = [Date.now(), this.nextNumber()];
        const start = { uuid, since, endsAt: since, staysUntil: since, firstStep: step };
        // An upgrade may be repeated.
        const isUpgradable = options.upgradable === true || options.upgrade === true;
        const lease = leaseOf(options);
        const state = { step, lease, lost, permits, permitNumbers, isUpgradable, isFinished: false, isRevoked: false };
        for (const holder of own.filter((one) => one.lost !== lost)) {
            // The earlier acquisition no longer renews this key.
            holder.endsAt = holder.endsAt === Infinity ? since + holder.lease : holder.endsAt;
            const earlier = { lost: holder.lost, key: holder.key };
            holder.lost = lost;
            tell(earlier, "its uuid has acquired it again");
        }
        const store = (key) => {
            const holder = Object.assign(own.find((one) => one.key === key) ?? { ...start, key }, state, { token: this.nextNumber() });
            holder.staysUntil = Math.max(holder.staysUntil, since + minHoldOf(options));
            this.#holders.add(holder);
            return holder;
        };
        const holders = [store(String(options.key)), ...keys.slice(1).map(store)];
        if (options.period !== undefined && !isRepeated) {
            this.runs.begin(options, uuid, noteOf(holders[0]));
        }
        return holders;
    }
    /** A queue keeps its order. A writer, or a request for several permits, keeps later readers and permits out. */
    #hasTurn(waiter, options, isHeld) {
        for (const [other, earlier] of this.#waiters) {
            if (other === waiter) {
                break;
            }
            const reserves = isHeld && (permitsOf(earlier) === undefined || (earlier.take ?? 1) > 1);
            if (keysOf(earlier).includes(String(options.key)) && (reserves || (earlier.fifo && options.fifo))) {
                return false;
            }
        }
        return true;
    }
}
/** The keys of a request, each once. */
export function keysOf({ key, also }) {
    return [...new Set([key, ...(also ?? [])].map(String))];
}
/** Throws if one of these holders is revoked. */
export function checkUnrevoked(holders) {
    const revoked = holders.find(({ isRevoked }) => isRevoked);
    if (revoked !== undefined) {
        throw refusal(NotHeldError, "revoked", "the lock was revoked: end the work, and then release it", revoked.key);
    }
}
/** Aborts the signal of an acquisition. */
export function tell({ lost, key }, reason) {
    lost.abort(lossOf(reason, key));
}
/** The holders that an acquire repeats or converts. Otherwise, the owner's lock of another kind is in its way. */
function ownAmong(present, options, uuid) {
    const { upgrade, downgrade } = options;
    const all = present.filter((holder) => holder.uuid === uuid && !holder.isFinished);
    checkUnrevoked(all);
    if ((upgrade && !all[0]?.isUpgradable) || (downgrade && all.length === 0)) {
        throw refusal(NotHeldError, "not_held", `this owner has no ${upgrade ? "upgradable " : ""}lock to convert`, options.key);
    }
    return all.filter(({ permits }) => upgrade || downgrade || (permits === undefined) === (permitsOf(options) === undefined));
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
