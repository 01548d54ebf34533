/**
 * One acquisition of a lock, from its grant to its release: a state machine that owns the renewals, the
 * conversions, the signal and the clean-up.
 *
 *     held ── upgrade ──▶ held        held ──▶ downgrading ──▶ held        any ── release or loss ──▶ ended
 *
 * Invariants:
 * - The lock counts as held for no longer than the server promised, from when it responded or earlier.
 * - `signal` is aborted if the lock is lost, and only then.
 * - `release` covers each kind of lock that the owner may have, and nothing follows it. Without it, only a lock that
 *   is lost gets a release, at its time limit.
 * - Each request names the latest step that a response has shown. That may be the step of a later acquire with this
 *   uuid, so `owners.ts` abandons the lock before this client sends one.
 */
import { Abort } from "./abort.js";
import { elapsedSince, timer, untilAborted } from "./clock.js";
import { withinMaxHold } from "./default-lease.js";
import { EverlockError, InvalidRequestError, NotHeldError } from "./errors.js";
import { endsWithin } from "./operations.js";
import { Renewals, renewWithinOf } from "./renewals.js";
import { isTransient } from "./retry.js";
import { MIN_LEASE, releaseAfter } from "./schedule.js";
import { REACHED, TimeLimit, checkTimeLimit, lossOf, maxLeaseOf, unconfirmed } from "./time-limit.js";
import { ageOf, answeredAt, remaining, reserveOf, validityOf } from "./validity.js";
/**
 * The longest time between two checks whether the lock has expired, in milliseconds. A timer may stop
 * while the machine is suspended.
 */
const CHECK_EVERY = 1_000;
/** A release with this step changes nothing, and gets the present step. */
const NO_STEP = "0";
/** How long a release within `minHold` waits to learn of a revocation, in milliseconds. */
const ASK_WITHIN = 2_000;
/** The reason of the private signals, which no caller sees. The default is a new exception, with a costly stack trace. */
const ENDED = new Error("the lock has ended");
const GONE = new Set(["not_held", "held_by_another", "revoked", "not_a_lock"]);
/** One acquisition. Its methods that take a term work only with the present one. */
export class Hold {
    #operations;
    #options;
    /** The ends of `minHold` and `maxHold` on the monotonic clock. A change of the wall clock must not move them. */
    #staysUntil;
    #renewsUntil;
    #lost = new Abort();
    /** Aborted when the lock is released or lost. */
    #ended = new Abort();
    /** The lease of renewals. */
    #lease;
    #limit;
    #term;
    #cancelCheck = () => { };
    #cancelReleaseAtLimit = () => { };
    #upgrading = Promise.resolve();
    #releasing;
    /** The error of the last renewal, if it failed. */
    #failure;
    #isRevoked = false;
    /** For a job: the outcome of its work, and the name of a loss. */
    #outcome = "ended";
    #stopReason;
    #isAbandoned = false;
    #onEnd = () => { };
    constructor(operations, granted, options, limit) {
        this.#lease = options.lease;
        this.#limit = limit;
        this.#operations = operations;
        this.#options = options;
        this.#staysUntil = performance.now() + options.minHold;
        this.#renewsUntil = performance.now() + options.maxHold;
        this.#term = this.#termOf(granted, 0);
        this.#begin();
    }
    /** The present term, or the last one. */
    get term() {
        return this.#term;
    }
    /** Aborted when the lock is lost. */
    get signal() {
        this.#check();
        return this.#lost.signal;
    }
    /** The milliseconds for which the lock is still held in this term. */
    remainingMs(term) {
        this.#check();
        return term.over.isAborted ? 0 : remaining(term.validity);
    }
    /** Extends the lease to at least this time from now. */
    async extend(term, lease, { signal }) {
        this.#require(term);
        try {
            let plan = this.#plan(term, lease);
            const leaseNow = this.#limit && (() => (plan = this.#plan(term, lease)).lease);
            const reply = await this.#sendExtension(term, plan.lease, either(term.over.signal, signal), undefined, leaseNow);
            this.#extended(term, reply, plan);
            // Only a renewal lifts the limit: this response may be about a shorter lease than the lock has.
            if (this.#options.renew && renewWithinOf(reply.body) < term.renewWithin) {
                term.renewWithin = renewWithinOf(reply.body);
                term.renewals.hurry();
            }
        }
        catch (error) {
            this.#require(term);
            this.#loseIfGone(error);
            throw error;
        }
        this.signal.throwIfAborted();
    }
    /** Moves the time limit to this time from now, and waits for an extension that confirms it. */
    async setTimeLimit(term, time, { signal }) {
        checkTimeLimit(time, { minHold: this.#staysUntil - performance.now(), maxHold: this.#options.maxHold }, "the rest of minHold");
        signal?.throwIfAborted();
        this.#require(term);
        const limit = (this.#limit ??= new TimeLimit(0, false));
        limit.move(time);
        try {
            if (this.#options.renew) {
                const { tries, timeoutMs } = this.#operations.patience;
                // While an earlier call waits, one renewal follows the other.
                const isFirst = !limit.isAwaited;
                const confirmed = limit.confirmation(tries, timeoutMs, term.over.signal, signal);
                if (isFirst) {
                    term.renewals.hurry();
                }
                await confirmed;
            }
            else {
                await this.#extendOnce(term, { signal });
            }
        }
        catch (error) {
            this.#require(term);
            signal?.throwIfAborted();
            throw unconfirmed(error);
        }
        this.signal.throwIfAborted();
    }
    /** Makes the reader the writer. If this fails, the reader goes on: a lock that the server has granted covers it. */
    upgrade(term, options) {
        const earlier = this.#upgrading;
        const upgraded = untilAborted(earlier, options.signal).then(() => this.#upgrade(term, options));
        this.#upgrading = Promise.allSettled([earlier, upgraded]).then(() => { });
        return upgraded;
    }
    /** Makes the writer a reader. If this fails, the lock is released. */
    async downgrade(term) {
        this.#require(term);
        if (term.grant.permit !== undefined || term.lock.also !== undefined) {
            throw new TypeError("only a lock with one key and one holder can be downgraded");
        }
        // Readers may get the lock as soon as the request is sent.
        term.over.abort();
        try {
            await term.renewals.finish();
            term.perhaps = { key: term.lock.key, uuid: term.lock.uuid, shared: true };
            const granted = await this.#sendDowngrade(term);
            this.#requireUnended();
            return this.#convert(granted);
        }
        catch (error) {
            const reason = this.#ended.isAborted ? this.#whyEnded() : error;
            this.#loseIfGone(error);
            await this.release().catch(() => { });
            throw reason;
        }
    }
    /** For a job: sets what its release records, unless the lock is lost. */
    setOutcome(outcome) {
        this.#outcome = outcome;
    }
    /** Ends the acquisition, whatever its term. Further calls return the same promise. */
    release() {
        this.#check();
        this.#cancelReleaseAtLimit();
        // A lost lock may have a successor with the same uuid, which its release must not end.
        const hasSuccessor = this.#isAbandoned || (this.#lost.isAborted && this.#term.isAcquiredAgain());
        this.#releasing ??= this.#operations.releases.track(this.#term.lock, () => this.#release(hasSuccessor));
        return this.#releasing;
    }
    /** Like `release`, but reports an error instead of rejecting. */
    async dispose() {
        try {
            await this.release();
        }
        catch (error) {
            if (error instanceof EverlockError) {
                this.#options.onReleaseFailure?.(error);
            }
        }
    }
    /** Marks the lock as lost, unless it has ended. */
    lose(reason) {
        this.#check();
        if (!this.#ended.isAborted) {
            this.#lose(reason, undefined);
        }
    }
    /** Like `lose`, and sends no release afterwards. */
    abandon(reason) {
        // A listener of the signal may call `release`.
        this.#isAbandoned = true;
        this.lose(reason);
    }
    /** Sets the function that is called when the lock is released or lost. */
    onEnd(callback) {
        this.#onEnd = callback;
        if (this.#ended.isAborted) {
            callback();
        }
    }
    /** The new term lasts for `promised` milliseconds, even if the time limit is closer. */
    #termOf(granted, promised) {
        const { key, uuid, also, permits, minHold, lease } = granted.body.config;
        // Its copies get a step, and V8 is slow to add a field to a copy.
        const lock = { key, uuid, also, permits, minHold, step: undefined };
        const term = {
            grant: granted.body,
            lock,
            over: new Abort(),
            renewals: new Renewals({
                lease: () => this.#lease,
                isAwaited: () => this.#limit?.isAwaited === true,
                isAtLimit: () => this.#isAtLimit(term),
                remainingMs: () => (this.#mayRenew(term) ? this.remainingMs(term) : 0),
                withinMs: () => term.renewWithin,
                renew: (signal, slowMs) => this.#renew(term, signal, slowMs),
            }),
            isAcquiredAgain: this.#operations.releases.watch(lock),
            step: granted.body.step,
            validity: validityOf(granted, lease, Math.min(this.#longestValidity(), Math.max(this.#limit?.rest ?? Infinity, promised))),
            reserve: reserveOf(granted, lease, answeredAt(granted)) ?? 0,
            renewWithin: renewWithinOf(granted.body),
        };
        return term;
    }
    /** A lease that covers `minHold` must not put off the loss after `maxHold`. */
    #longestValidity() {
        return Math.max(this.#lease, this.#renewsUntil - performance.now());
    }
    #mayRenew(term) {
        return performance.now() < this.#renewsUntil && this.#limit?.isTooNear(remaining(term.validity)) !== true;
    }
    #isAtLimit({ validity: { since, millis } }) {
        return this.#limit?.isReachedAt(since.monotonic + millis) === true;
    }
    /** The lease of a renewal or a conversion that begins now, unless a time limit shortens it. */
    #leaseNow() {
        return this.#options.hasChosenLease ? withinMaxHold(this.#lease, this.#renewsUntil - performance.now()) : this.#lease;
    }
    #plan(term, lease) {
        return this.#limit?.plan(lease, remaining(term.validity), term.reserve) ?? { lease, covers: -Infinity, moves: 0 };
    }
    /** Whether the lease was too long, and is the maximum now. An acquire that a time limit has cut can't show that. */
    #adoptsMaxLease(error) {
        const maxLease = this.#limit && maxLeaseOf(error);
        this.#lease = Math.min(this.#lease, maxLease ?? Infinity);
        return maxLease !== undefined;
    }
    /** Gives a lock without renewals one more lease. */
    async #extendOnce(term, options) {
        try {
            await this.extend(term, this.#lease, options);
        }
        catch (error) {
            if (!this.#adoptsMaxLease(error)) {
                throw error;
            }
            await this.extend(term, this.#lease, options);
        }
    }
    #begin() {
        this.#failure = undefined;
        this.#scheduleCheck();
        if (this.#options.renew) {
            const { renewals, grant, validity } = this.#term;
            renewals.start(ageOf(grant.config.lease, remaining(validity)));
        }
    }
    #convert(granted) {
        this.#term.over.abort();
        this.#term.renewals.cancel();
        this.#term = this.#termOf(granted, remaining(this.#term.validity));
        this.#begin();
        return this.#term;
    }
    async #upgrade(term, { wait, signal }) {
        this.#require(term);
        if (term.lock.permits !== undefined) {
            term.perhaps = { key: term.lock.key, uuid: term.lock.uuid };
        }
        const request = { upgrade: true, signal: either(term.over.signal, signal) };
        let granted;
        try {
            granted = await this.#sendConversion(term, { ...request, wait });
            if (remaining(validityOf(granted, granted.body.config.lease)) < this.#plan(term, this.#leaseNow()).lease / 2) {
                // The response was slow, or did not say how long the server waited. A repetition renews the lease.
                granted = await this.#sendConversion(term, { ...request, wait: 0 });
            }
        }
        catch (error) {
            this.#require(term);
            if (error instanceof NotHeldError && error.code === "not_held") {
                // The lock may still be held, so this is no loss.
                const cause = "it was acquired without that option, was downgraded, or has ended";
                throw new NotHeldError("not_held", `the lock to upgrade is no read lock with \`upgradable\`: ${cause}`, error);
            }
            if (error instanceof EverlockError && error.code === "revoked" && signal?.aborted !== true) {
                this.#loseIfGone(error);
            }
            throw error;
        }
        this.#require(term);
        return this.#convert(granted);
    }
    async #sendDowngrade(term) {
        const options = { downgrade: true, signal: this.#ended.signal };
        const minHold = Math.ceil(this.#staysUntil - performance.now());
        if (minHold > 0) {
            try {
                return await this.#sendConversion(term, { ...options, minHold });
            }
            catch (error) {
                // The minimum hold of a reader can't exceed the maximum lease.
                if (!(error instanceof InvalidRequestError)) {
                    throw error;
                }
            }
        }
        return this.#sendConversion(term, options);
    }
    #sendConversion(term, options) {
        const { key, uuid } = term.lock;
        // If the response is lost, the new lock must last as long as the old one.
        const lease = Math.max(this.#plan(term, this.#leaseNow()).lease, Math.ceil(remaining(term.validity)));
        const covered = term.lock.minHold === undefined ? Math.ceil(this.#staysUntil - performance.now()) : 0;
        const longest = Math.max(lease, Math.min(covered, term.grant.config.lease));
        return this.#operations.convert({ ...options, key, uuid, lease: longest }, () => term.step);
    }
    /** Extends the lease to its full length from now, or to the time limit. Returns what `Renewable.renew` does. */
    async #renew(term, signal, slowMs) {
        const plan = this.#plan(term, this.#leaseNow());
        try {
            const reply = await this.#sendExtension(term, plan.lease, signal, slowMs);
            this.#extended(term, reply, plan, this.#longestValidity());
            // With a time limit, a response may be about a shorter lease than the lock has. So it lifts no `renewWithin`.
            term.renewWithin = Math.min(renewWithinOf(reply.body), this.#limit ? term.renewWithin : Infinity);
            return this.#limit?.hasMovedSince(plan) ? undefined : elapsedSince(reply.sentAt);
        }
        catch (error) {
            if (!term.over.isAborted && !this.#adoptsMaxLease(error)) {
                this.#failure = error;
                this.#loseIfGone(error);
                this.#limit?.failed(plan, error);
            }
            return undefined;
        }
    }
    /** With `slowMs`, the request is not repeated, and may take as long as the lock is valid. */
    #sendExtension(term, lease, signal, slowMs, leaseNow) {
        const validFor = Math.ceil(remaining(term.validity));
        const once = slowMs === undefined ? undefined : { slowMs, timeoutMs: validFor };
        const { receipt } = term.grant;
        return this.#operations.extend({ ...term.lock, lease, signal, step: term.step, validFor, receipt }, once, leaseNow);
    }
    #extended(term, reply, plan, longest = Infinity) {
        term.step = reply.body.step ?? term.step;
        // The lock may have expired here before the response arrived. It stays lost.
        if (this.remainingMs(term) > 0) {
            this.#failure = undefined;
            const validity = validityOf(reply, plan.lease, Math.min(longest, this.#limit?.rest ?? Infinity));
            // Responses may arrive out of order, and an extension never shortens the lease.
            if (remaining(validity) > remaining(term.validity)) {
                term.validity = validity;
                term.reserve = reserveOf(reply, plan.lease, reply.sentAt.monotonic) ?? term.reserve;
            }
            this.#limit?.succeeded(plan);
        }
    }
    async #release(hasSuccessor) {
        const term = this.#term;
        this.#end();
        await term.renewals.finish();
        // A lost lock is released, too: it may still exist on the nodes.
        const outcomes = hasSuccessor ? [] : await this.#sendReleases(term);
        const failure = outcomes.find((error) => error !== undefined && !isAbsent(error));
        const error = failure ?? (outcomes.includes(undefined) ? undefined : outcomes[0]);
        this.#loseIfGone(error);
        this.#lost.throwIfAborted();
        if (error instanceof EverlockError) {
            const rest = Math.max(this.#lease, remaining(term.validity), this.#staysUntil - performance.now());
            error.message += `. The release has failed, and the lock ${endsWithin(rest)}`;
        }
        if (error !== undefined) {
            throw error;
        }
    }
    /** Returns the error of each release, or `undefined` for one that has succeeded. */
    async #sendReleases({ grant, lock, step, perhaps }) {
        const isWithinMinimum = !this.#isRevoked && performance.now() < this.#staysUntil;
        const mustStay = isWithinMinimum && !(lock.minHold === undefined && (await this.#wasRevoked({ ...lock, step })));
        // A revocation ends the minimum hold, also of the other keys.
        const minHold = this.#isRevoked ? undefined : lock.minHold;
        const send = (held) => 
        // Only its lease covers a minimum that the server does not keep.
        mustStay && held.minHold === undefined
            ? Promise.resolve(undefined)
            : this.#operations.releaseLatest(held).then(() => undefined, (error) => error);
        // In this order, a delayed conversion either finds no lock, or precedes the second release.
        const { period, retries } = grant.config;
        const reason = this.#stopReason;
        const end = period ? { period, retries, outcome: reason ? "stopped" : this.#outcome, reason } : undefined;
        const first = await send({ ...lock, minHold, step, ...end });
        if (isTransient(first) && (minHold !== lock.minHold || end !== undefined) && step !== undefined) {
            this.#operations.repeatRelease({ ...lock, minHold, step, ...end }, period ? period / 2 : this.#staysUntil - performance.now());
        }
        return perhaps === undefined ? [first] : [first, await send({ ...perhaps, step: NO_STEP })];
    }
    /** Asks whether a lock that gets no release was revoked after its last renewal. The shortest lease changes nothing. */
    #wasRevoked(lock) {
        return this.#operations.extend({ ...lock, lease: MIN_LEASE }, { timeoutMs: ASK_WITHIN, slowMs: ASK_WITHIN }).then(() => false, (error) => error instanceof EverlockError && error.code === "revoked");
    }
    #require(term) {
        this.#requireUnended();
        if (term.over.isAborted) {
            throw new NotHeldError("not_held", "the lock was converted: use the result of upgrade or downgrade");
        }
    }
    #requireUnended() {
        this.#check();
        if (this.#ended.isAborted) {
            throw this.#whyEnded();
        }
    }
    #whyEnded() {
        return this.#lost.isAborted ? this.#lost.signal.reason : new NotHeldError("not_held", "the lock was released");
    }
    #scheduleCheck() {
        this.#cancelCheck();
        this.#cancelCheck = timer(Math.min(remaining(this.#term.validity), CHECK_EVERY), false, () => {
            this.#check();
            if (!this.#ended.isAborted) {
                this.#scheduleCheck();
            }
        });
    }
    /** Notices that the lock has expired. */
    #check() {
        if (!this.#ended.isAborted && remaining(this.#term.validity) === 0) {
            if (this.#isAtLimit(this.#term)) {
                this.#lose(REACHED, undefined);
                return;
            }
            const ended = performance.now() >= this.#renewsUntil ? "it was held for longer than maxHold" : "its lease ended";
            const reason = this.#failure === undefined ? ended : "it could not be renewed before its lease ended";
            this.#lose(reason, this.#failure);
        }
    }
    /** Notices that the server does not know the lock any more. */
    #loseIfGone(error) {
        if (error instanceof EverlockError && GONE.has(error.code)) {
            this.#isRevoked ||= error.code === "revoked";
            this.#lose(error.message, error);
        }
    }
    #lose(reason, cause) {
        if (!this.#ended.isAborted) {
            this.#stopReason = this.#isRevoked ? "revoked" : performance.now() >= this.#renewsUntil ? "held_too_long" : "lost";
            this.#planReleaseAtLimit();
        }
        this.#end();
        this.#term.renewals.cancel();
        // Only the first reason counts.
        this.#lost.abort(lossOf(reason, String(this.#term.lock.key), cause));
    }
    /** Work that hangs releases nothing, and a request that the servers have executed late keeps the lock too long. */
    #planReleaseAtLimit() {
        const term = this.#term;
        const delay = this.#limit && releaseAfter({ lease: this.#lease, left: remaining(term.validity), untilLimit: this.#limit.rest });
        if (delay !== undefined) {
            const minimum = this.#isRevoked ? 0 : this.#staysUntil - performance.now();
            this.#cancelReleaseAtLimit = timer(Math.max(delay, minimum), false, () => this.#releaseAtLimit(term));
        }
    }
    #releaseAtLimit({ lock, step, perhaps, isAcquiredAgain }) {
        if (this.#isAbandoned || isAcquiredAgain()) {
            return;
        }
        const release = (held) => this.#operations.repeatRelease({ ...held, minHold: undefined }, this.#lease);
        if (this.#options.hasOwnUuid) {
            [lock, ...(perhaps === undefined ? [] : [perhaps])].forEach(release);
        }
        else if (step !== undefined) {
            // Another process may have acquired the lock with this uuid by now.
            release({ ...lock, step });
        }
    }
    #end() {
        this.#cancelCheck();
        this.#ended.abort(ENDED);
        this.#term.over.abort(ENDED);
        this.#onEnd();
    }
}
/** Whether the owner has no lock of the kind that a request was for. */
function isAbsent(error) {
    return error instanceof NotHeldError && error.code !== "revoked";
}
function either(one, other) {
    return other === undefined ? one : AbortSignal.any([one, other]);
}
