"use strict";
/**
 * An acquisition of the test double. Instead of being renewed, its lease has no end, or ends after `maxHold`
 * or at the time limit.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.FakeHold = void 0;
const errors_js_1 = require("../errors.js");
const time_limit_js_1 = require("../time-limit.js");
const answers_js_1 = require("./answers.js");
const table_js_1 = require("./table.js");
/** What a `Lock` of the test double refers to. */
class FakeHold {
    term;
    #options;
    #table;
    #limits;
    #holders;
    #holder;
    #lost;
    #onReleaseFailure;
    #onEnd = () => { };
    #extendedUntil = 0;
    #outcome = "ended";
    #releasing;
    constructor(table, limits, holders, lost, options, onReleaseFailure) {
        this.term = { grant: (0, answers_js_1.grantOf)(holders, options) };
        this.#options = { renew: options.renew, maxHold: options.maxHold };
        this.#table = table;
        this.#limits = limits;
        this.#holders = holders;
        this.#holder = holders[0];
        this.#lost = lost;
        this.#onReleaseFailure = onReleaseFailure;
    }
    get signal() {
        this.#table.holders();
        return this.#lost.signal;
    }
    remainingMs(term) {
        const isOver = this.signal.aborted || this.#holder.isFinished || term !== this.term;
        const longest = Math.max(term.grant.config.lease, this.#extendedUntil - Date.now());
        return isOver ? 0 : Math.min(this.#holder.endsAt - Date.now(), longest);
    }
    async extend(term, lease, { signal }) {
        this.#require(term);
        this.#limits.extend({ ...term.grant.config, lease });
        this.#table.admit({ key: term.grant.config.key, signal });
        this.#extendedUntil = Math.max(this.#extendedUntil, Math.min(Date.now() + lease, this.#holder.limitAt ?? Infinity));
        this.#holders.forEach((holder) => this.#table.extendTo(holder, this.#extendedUntil));
    }
    async setTimeLimit(term, time, { signal }) {
        const { renew, maxHold } = this.#options;
        (0, time_limit_js_1.checkTimeLimit)(time, { minHold: this.#holder.staysUntil - Date.now(), maxHold }, "the rest of minHold");
        signal?.throwIfAborted();
        this.#require(term);
        const promised = Date.now() + this.remainingMs(term);
        const once = this.#table.isUnavailable ? 0 : term.grant.config.lease;
        for (const holder of this.#holders) {
            holder.limitAt = Date.now() + time;
            this.#table.endAt(holder, Math.max(promised, Date.now() + Math.min(time, renew === false ? once : Infinity)));
        }
        try {
            this.#table.admit(term.grant.config);
        }
        catch (error) {
            throw (0, time_limit_js_1.unconfirmed)(error);
        }
    }
    upgrade(term, options) {
        return this.#convert(term, { ...options, upgrade: true });
    }
    async downgrade(term) {
        this.#require(term);
        if (this.#holder.permits !== undefined || this.#holders.length > 1) {
            throw new TypeError("only a lock with one key and one holder can be downgraded");
        }
        try {
            return await this.#convert(term, { downgrade: true });
        }
        catch (error) {
            await this.release().catch(() => { });
            throw error;
        }
    }
    setOutcome(outcome) {
        this.#outcome = outcome;
    }
    release() {
        this.#releasing ??= this.#release();
        return this.#releasing;
    }
    async dispose() {
        await this.release().catch((error) => this.#onReleaseFailure?.(error));
    }
    lose(reason) {
        if (this.remainingMs(this.term) > 0) {
            this.#stopRenewing();
            this.#tell(reason);
        }
    }
    abandon(reason) {
        this.#stopRenewing();
        // A listener of the signal may call `release`, which must find no key.
        const own = this.#own();
        own.forEach((holder) => (holder.lost = new AbortController()));
        if (own.length > 0) {
            this.#tell(reason);
        }
    }
    onEnd(callback) {
        this.#onEnd = callback;
        this.#lost.signal.addEventListener("abort", callback);
        if (this.#lost.signal.aborted) {
            callback();
        }
    }
    /** The keys that are left to release. */
    #own() {
        return this.#holders.filter(({ lost, isFinished }) => lost === this.#lost && !isFinished);
    }
    /** Aborts the signal, and ends an upgrade that waits. */
    #tell(reason) {
        (0, table_js_1.tell)({ lost: this.#lost, key: this.#holder.key }, reason);
        this.#table.wake();
    }
    #stopRenewing() {
        const leaseEnd = Math.max(Date.now() + this.term.grant.config.lease, this.#extendedUntil);
        this.#own().forEach((holder) => this.#table.endAt(holder, Math.min(holder.endsAt, leaseEnd)));
    }
    async #convert(term, options) {
        this.#require(term);
        const { uuid, lease } = this.#holder;
        const request = { ...options, key: term.grant.config.key, lease };
        this.#limits.acquire(request, uuid);
        await this.#table.take(request, uuid, lease, this.#lost).finally(() => this.#require(term));
        this.term = { grant: (0, answers_js_1.grantOf)(this.#holders, request) };
        return this.term;
    }
    async #release() {
        // After a release that fails, the lock ends with its lease.
        const leaseEnd = this.#table.isUnavailable ? Date.now() + this.remainingMs(this.term) : 0;
        const [{ signal }, isRevoked] = [this, this.#holders.some((holder) => holder.isRevoked)];
        this.#onEnd();
        const isLate = Date.now() >= this.#holder.since + (this.#options.maxHold ?? Infinity);
        const reason = isRevoked ? "revoked" : isLate ? "held_too_long" : "lost";
        const keptUntil = this.#table.runs.end(this.#holder, signal.aborted ? { outcome: "stopped", reason } : { outcome: this.#outcome });
        for (const holder of this.#own()) {
            this.#table.finish(holder, Math.max(leaseEnd, keptUntil, isRevoked ? 0 : holder.staysUntil));
        }
        signal.throwIfAborted();
        this.#table.admit(this.term.grant.config);
    }
    #require(term) {
        this.signal.throwIfAborted();
        if (this.remainingMs(term) === 0) {
            throw new errors_js_1.NotHeldError("not_held", "the lock was released or converted");
        }
    }
}
exports.FakeHold = FakeHold;
