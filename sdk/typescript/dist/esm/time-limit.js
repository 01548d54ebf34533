/**
 * The time limit of a held lock, and the calls that wait for the servers to confirm its moves.
 *
 * Times are in milliseconds, and points in time are on the monotonic clock.
 */
import { timer, untilAborted } from "./clock.js";
import { EverlockError, InvalidRequestError, LockLostError, TimeoutError, UnavailableError } from "./errors.js";
import { describe, isGiven } from "./names.js";
import { MIN_LEASE, cutLease, isTooNear } from "./schedule.js";
/** The reason of a loss. */
export const REACHED = "it has reached its time limit";
/** Throws unless a lock with these options can have this limit. `minimum` is the name of its `minHold`. */
export function checkTimeLimit(limit, { minHold = 0, maxHold }, minimum) {
    let problem;
    if (!(limit === Infinity || Number.isInteger(limit)) || limit < MIN_LEASE) {
        problem = `is ${describe(limit)}: it takes an integer of at least ${MIN_LEASE}`;
    }
    else if (isGiven(maxHold) && maxHold !== Infinity) {
        problem = "can't be combined with maxHold: remove maxHold";
    }
    else if (limit < minHold) {
        problem = `is ${limit} ms, and must be at least ${minimum}, ${Math.ceil(minHold)} ms`;
    }
    if (problem !== undefined) {
        throw new InvalidRequestError("invalid_request", `timeLimit ${problem}`);
    }
}
/** The maximum lease, if the server has refused a longer one. */
export function maxLeaseOf(error) {
    if (!(error instanceof InvalidRequestError)) {
        return undefined;
    }
    // A proxy of 0.10.0 has it only in its message.
    const most = Number(error.body?.["maxLease"] ?? /^lease is \d+: it takes a whole number from \d+ to (\d+)/.exec(error.message)?.[1]);
    return most >= MIN_LEASE ? most : undefined;
}
/** Says in the error of a renewal what has become of the limit. The background renewal keeps its own error. */
export function unconfirmed(error) {
    if (!(error instanceof UnavailableError)) {
        return error;
    }
    const { code, message, status, requestId, retryAfterMs, body, ambiguous } = error;
    const details = { status, requestId, retryAfterMs, body, ambiguous, cause: error };
    return new UnavailableError(code, `the time limit has moved, but no renewal has confirmed it yet: ${message}`, details);
}
/** The error for a lock that was lost for this reason. */
export function lossOf(reason, key, cause) {
    const name = JSON.stringify(key);
    const message = `the lock was lost: ${reason}${reason.includes(name) ? "" : ` (key ${name})`}`;
    return new LockLostError(message, cause, undefined, reason === REACHED ? "time_limit" : undefined);
}
/** The limit of one acquisition. It stays through its conversions. */
export class TimeLimit {
    #waiters = new Set();
    #end;
    /** The latest limit up to which the servers have confirmed a lease. */
    #covered;
    #moves = 0;
    /** The signal that ends all waits. It has one listener, since Node.js warns of more than ten. */
    #over;
    /** The grant covers a limit that is no longer than the lease. */
    constructor(end, isCovered) {
        this.#end = end;
        this.#covered = isCovered ? end : -Infinity;
    }
    /** The time until the limit, which may be negative. */
    get rest() {
        return this.#end - performance.now();
    }
    /** Whether a call waits for a renewal. */
    get isAwaited() {
        return this.#waiters.size > 0;
    }
    /** Moves the limit to this time from now. */
    move(time) {
        this.#end = performance.now() + time;
        this.#moves += 1;
    }
    /**
     * Waits for a renewal that begins after the last move. Rejects after so many failures, after the timeout, when the
     * term is `over`, or with the caller's signal.
     */
    async confirmation(tries, timeoutMs, over, signal) {
        if (this.#over !== over) {
            this.#over = over;
            over.addEventListener("abort", () => {
                this.#waiters.forEach(({ reject }) => reject(over.reason));
                this.#waiters.clear();
            });
        }
        let waiter;
        const result = new Promise((resolve, reject) => {
            waiter = { move: this.#moves, triesLeft: tries, resolve, reject };
        });
        const cancelTimer = timer(timeoutMs, true, () => waiter.reject(new TimeoutError(timeoutMs)));
        this.#waiters.add(waiter);
        try {
            await untilAborted(result, signal);
        }
        finally {
            cancelTimer();
            this.#waiters.delete(waiter);
        }
    }
    /** Shortens a lease to the limit, for a lock with this rest of its validity and this reserve for clock drift. */
    plan(lease, left, reserve) {
        const { rest } = this;
        const cut = cutLease({ lease, left, untilLimit: rest }, reserve);
        return { lease: cut, covers: rest <= lease ? this.#end : -Infinity, moves: this.#moves };
    }
    /** Whether the limit has moved since this plan was made. */
    hasMovedSince({ moves }) {
        return moves < this.#moves;
    }
    /** Whether the shortest lease would outlast both the limit and the validity. */
    isTooNear(left) {
        return !this.isAwaited && isTooNear({ left, untilLimit: this.rest });
    }
    /** Whether a validity with this end lacks nothing but the reserve for clock drift. Sums of times are not exact. */
    isReachedAt(validUntil) {
        return Math.max(this.#covered, validUntil + 1) >= this.#end;
    }
    /** Answers the calls that this extension confirms. */
    succeeded({ covers, moves }) {
        this.#covered = Math.max(this.#covered, covers);
        for (const waiter of this.#waiters) {
            if (waiter.move <= moves) {
                this.#waiters.delete(waiter);
                waiter.resolve();
            }
        }
    }
    /** Answers the calls that have had their last try with this renewal. */
    failed({ moves }, error) {
        const mayRetry = error instanceof UnavailableError || (error instanceof EverlockError && error.ambiguous);
        for (const waiter of this.#waiters) {
            if (waiter.move <= moves && (!mayRetry || (waiter.triesLeft -= 1) === 0)) {
                this.#waiters.delete(waiter);
                waiter.reject(error);
            }
        }
    }
}
