/** An acquisition of the test double. Instead of being renewed, its lease has no end, or ends after `maxHold`. */
import { NotHeldError } from "../errors.js";
/** The result of the acquire that has made this holder. */
export function grantOf({ keys, uuid, token, permits, permitNumbers }, options, lease) {
    const { key, also, minHold, retryDelay = 500, retryJitter = 0, fifo = false } = options;
    const kind = { ...(also && { also }), ...(permits !== undefined && { permits }), ...(minHold !== undefined && { minHold }) };
    const [permit] = permitNumbers;
    return {
        acquired: true,
        message: null,
        config: { key, uuid, lease, retryDelay, retryJitter, fifo, ...kind },
        lockAcquisitionAttempts: 1,
        validity: lease,
        fencingToken: token,
        ...(also && { fencingTokens: Object.fromEntries(keys.map((one) => [one, token])) }),
        ...(permit !== undefined && { permit }),
        ...(permitNumbers.length > 1 && { permitNumbers: [...permitNumbers] }),
    };
}
/** What a `Lock` of the test double refers to. */
export class FakeHold {
    term;
    #table;
    #holder;
    #onReleaseFailure;
    #extendedUntil = 0;
    #releasing;
    constructor(table, holder, grant, onReleaseFailure) {
        this.term = { grant };
        this.#table = table;
        this.#holder = holder;
        this.#onReleaseFailure = onReleaseFailure;
    }
    get signal() {
        this.#table.holders();
        return this.#holder.lost.signal;
    }
    remainingMs(term) {
        const isOver = this.signal.aborted || this.#holder.isFinished || term !== this.term;
        const longest = Math.max(term.grant.config.lease, this.#extendedUntil - Date.now());
        return isOver ? 0 : Math.min(this.#holder.endsAt - Date.now(), longest);
    }
    async extend(term, lease, { signal }) {
        this.#require(term);
        this.#table.admit({ key: term.grant.config.key, signal });
        this.#extendedUntil = Math.max(this.#extendedUntil, Date.now() + lease);
        this.#table.endAt(this.#holder, Math.max(this.#holder.endsAt, this.#extendedUntil));
    }
    upgrade(term, options) {
        return this.#convert(term, { ...options, upgrade: true });
    }
    async downgrade(term) {
        this.#require(term);
        if (this.#holder.permits !== undefined || this.#holder.keys.length > 1) {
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
    release() {
        this.#releasing ??= this.#release();
        return this.#releasing;
    }
    async dispose() {
        await this.release().catch((error) => this.#onReleaseFailure?.(error));
    }
    async #convert(term, options) {
        this.#require(term);
        const { key, uuid, lease } = term.grant.config;
        await this.#table.take({ ...options, key }, uuid, lease).finally(() => this.#require(term));
        this.term = { grant: grantOf(this.#holder, { key }, lease) };
        return this.term;
    }
    async #release() {
        this.signal.throwIfAborted();
        // After a release that fails, the lock ends with its lease.
        const leaseEnd = this.#table.isUnavailable ? Date.now() + this.remainingMs(this.term) : 0;
        this.#table.finish(this.#holder, Math.max(leaseEnd, this.#holder.staysUntil));
        this.#table.admit(this.term.grant.config);
    }
    #require(term) {
        this.signal.throwIfAborted();
        if (this.remainingMs(term) === 0) {
            throw new NotHeldError("not_held", "the lock was released or converted");
        }
    }
}
