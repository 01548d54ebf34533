/** Answers the operations of a client from the table of the test double. */
import { EverlockError, InvalidRequestError, NotHeldError } from "../errors.js";
import { READERS, permitsOf } from "../kinds.js";
import { Limits } from "../limits.js";
import { ownerOf } from "../names.js";
import { stepOf } from "../operations.js";
import { grantOf, leaseOf, minHoldOf, refusal } from "./answers.js";
import { FakeHold } from "./hold.js";
import { checkUnrevoked, keysOf, noteOf, remainingOf } from "./table.js";
/** The highest maximum lease that new servers can get, 12 hours. */
const MAX_LEASE = 43_200_000;
/** The holder of a key that the test has made busy. */
const STRANGER = { acquisition: null, note: null, heldFor: null, remaining: null, revoked: false };
/** The operations on a table. */
export function serviceOf(table, prefix) {
    const limits = new Limits(prefix, MAX_LEASE);
    return {
        check: (options, uuid) => limits.acquire(options, uuid),
        async acquire(options) {
            const uuid = ownerOf(options);
            limits.acquire(options, uuid);
            const lease = leaseOf(options);
            const request = options.period ? { ...options, wait: 0 } : options;
            return grantOf(await table.take(request, uuid, Math.max(lease, minHoldOf(options)), undefined, Infinity), request);
        },
        async hold(options, defaultNote, onReleaseFailure) {
            const uuid = ownerOf(options, defaultNote);
            limits.acquire(options, uuid);
            const lease = leaseOf(options);
            const keptFor = options.renew === false ? options.minHold ?? 0 : Infinity;
            const lost = new AbortController();
            const request = options.period ? { ...options, wait: table.runs.standbyOf(options) } : options;
            const holders = await table.take(request, uuid, Math.max(lease, Math.min(keptFor, options.maxHold ?? Infinity)), lost, options.timeLimit ?? Infinity);
            return new FakeHold(table, limits, holders, lost, options, onReleaseFailure);
        },
        async extend(options) {
            limits.extend(options);
            table.admit(options);
            return extend(table, options);
        },
        async release(options) {
            limits.release(options);
            table.admit({ key: options.key });
            release(table, options);
            options.signal?.throwIfAborted();
            return { released: true, message: null };
        },
        async status(options) {
            limits.key(options.key);
            table.admit(options);
            return statusOf(table, String(options.key));
        },
        async list(options) {
            limits.list(options);
            table.admit(options);
            const held = new Set([...table.holders().map(({ key }) => key), ...table.busy]);
            return { locks: [...held].filter((key) => key.startsWith(options.prefix ?? "")).map((key) => listed(table, key)), cursor: null };
        },
        async revoke(options) {
            limits.revoke(options);
            table.admit(options);
            const all = table.holders(options.key);
            const chosen = all.filter(({ token }) => !options.acquisition || options.acquisition === String(token));
            if (chosen.length === 0) {
                throw refusal(NotHeldError, all.length > 0 ? "held_by_another" : "not_held", "there is no such holder", options.key);
            }
            chosen.forEach((holder) => table.revoke(holder));
            return { revoked: true, holders: chosen.map(describe) };
        },
        settled: () => Promise.resolve(),
        close: () => Promise.resolve(),
    };
}
function extend(table, options) {
    if (options.validFor === 0) {
        throw refusal(NotHeldError, "not_held", "the validity has ended", options.key);
    }
    const holders = keysOf(options).map((key) => {
        const holder = table.owned(key, options);
        if (holder === undefined || holder.isFinished) {
            throw table.notHeld(key);
        }
        return holder;
    });
    checkUnrevoked(holders);
    const { extendBy } = options;
    if (extendBy !== undefined && holders.some((holder) => remainingOf(holder) + extendBy > MAX_LEASE)) {
        const reason = "extendBy and the remaining lease exceed the maximum lease. The lock is still held: extend it with lease";
        throw refusal(InvalidRequestError, "invalid_request", reason, options.key);
    }
    const step = table.nextNumber();
    for (const holder of holders) {
        const end = options.extendBy === undefined ? Date.now() + options.lease : holder.endsAt + options.extendBy;
        table.endAt(holder, Math.max(holder.endsAt, end));
        holder.step = step;
    }
    return { extended: true, message: null, validity: Math.min(...holders.map(remainingOf)), step: String(step) };
}
/** Releases the keys that the owner has, also if it lacks others. */
function release(table, options) {
    let failure;
    const keptUntil = options.outcome === undefined ? 0 : table.runs.end(options, options);
    for (const key of keysOf(options)) {
        const holder = table.owned(key, options);
        if (holder === undefined) {
            failure ??= table.notHeld(key);
        }
        else if (Number(stepOf(options) ?? Infinity) < holder.step) {
            failure ??= refusal(EverlockError, "step_outdated", "the lock has a later step", key, { step: String(holder.step) });
        }
        else {
            const staysUntil = Math.min(Date.now() + remainingOf(holder), holder.since + (options.minHold ?? 0));
            table.lose(holder, "it was released with its uuid", holder.isRevoked ? 0 : Math.max(staysUntil, keptUntil));
        }
    }
    if (failure !== undefined) {
        throw failure;
    }
}
function describe(holder) {
    const { token, since, isRevoked } = holder;
    return { acquisition: String(token), note: noteOf(holder), heldFor: Date.now() - since, remaining: remainingOf(holder), revoked: isRevoked };
}
function describeSharing(holder) {
    const { note, heldFor, remaining, revoked } = describe(holder);
    return { note, heldFor, remaining, permitNumbers: [...holder.permitNumbers], ...(revoked && { revoked }) };
}
function statusOf(table, key) {
    const all = table.holders(key);
    const writer = all.find(({ permits }) => permits === undefined);
    const { note, heldFor, remaining } = writer === undefined ? STRANGER : describe(writer);
    const holders = all.filter((one) => one !== writer).map(describeSharing);
    return {
        locked: writer !== undefined || table.busy.has(key),
        note,
        heldFor,
        remaining,
        queueLength: table.waiters(key).filter(({ fifo }) => fifo).length,
        ...(table.waiters(key).length > 0 && { waiters: table.waiters(key).length }),
        permitsHeld: holders.length,
        ...(holders.length > 0 && { holders }),
        ...(holders.length > 0 && table.waiters(key).some((waiter) => permitsOf(waiter) === undefined) && { writersWaiting: 1 }),
        ...(writer?.isRevoked && { revoked: true }),
        ...(writer?.isFinished && { finished: true }),
        ...table.runs.fieldOf(key),
    };
}
function listed(table, key) {
    const holders = table.holders(key);
    const waiters = table.waiters(key).length;
    return { key, kind: kindOf(holders[0]), waiters, holders: holders.length > 0 ? holders.map(describe) : [STRANGER], ...table.runs.fieldOf(key) };
}
function kindOf(holder) {
    if (holder?.permits === undefined) {
        return holder?.isFinished ? "finished" : "exclusive";
    }
    return holder.permits === READERS ? "shared" : "permits";
}
