/** Answers the operations of a client from the table of the test double. */
import { DEFAULT_LEASE } from "../acquiring.js";
import { NotHeldError } from "../errors.js";
import { FakeHold, grantOf } from "./hold.js";
import { READERS, refusal } from "./table.js";
/** The holder of a key that the test has made busy. */
const STRANGER = { acquisition: null, note: null, heldFor: null, remaining: null, revoked: false };
/** The operations on a table. */
export function serviceOf(table) {
    return {
        async acquire(options, uuid) {
            const lease = options.lease ?? DEFAULT_LEASE;
            return grantOf(await table.take(options, uuid, Math.max(lease, options.minHold ?? 0)), options, lease);
        },
        async hold(options, uuid, onReleaseFailure) {
            const lease = options.lease ?? DEFAULT_LEASE;
            const keptFor = options.renew === false ? options.minHold ?? 0 : Infinity;
            const holder = await table.take(options, uuid, Math.max(lease, Math.min(keptFor, options.maxHold ?? Infinity)));
            return new FakeHold(table, holder, grantOf(holder, options, lease), onReleaseFailure);
        },
        async extend(options) {
            table.admit(options);
            const holder = table.owned(options);
            const end = options.extendBy === undefined ? Date.now() + options.lease : holder.endsAt + options.extendBy;
            table.endAt(holder, Math.max(holder.endsAt, end));
            return { extended: true, message: null, validity: describe(holder).remaining };
        },
        async release(options) {
            table.admit({ key: options.key });
            const holder = table.owned(options);
            table.lose(holder, "it was released with its uuid", Math.min(holder.staysUntil, holder.since + (options.minHold ?? 0)));
            options.signal?.throwIfAborted();
            return { released: true, message: null };
        },
        async status(options) {
            table.admit(options);
            return statusOf(table, String(options.key));
        },
        async list(options) {
            table.admit(options);
            const held = new Set([...table.holders().flatMap(({ keys }) => keys), ...table.busy]);
            return { locks: [...held].filter((key) => key.startsWith(options.prefix ?? "")).map((key) => listed(table, key)), cursor: null };
        },
        async revoke(options) {
            table.admit(options);
            const all = table.holders(options.key);
            const chosen = all.filter(({ token }) => !options.acquisition || options.acquisition === String(token));
            if (chosen.length === 0) {
                throw refusal(NotHeldError, all.length > 0 ? "held_by_another" : "not_held", "there is no such holder", options.key);
            }
            chosen.forEach((holder) => table.lose(holder, "it was revoked"));
            return { revoked: true, holders: chosen.map((holder) => Object.assign(describe(holder), { remaining: 0, revoked: true })) };
        },
        settled: () => Promise.resolve(),
    };
}
function describe({ uuid, token, since, endsAt }) {
    const remaining = endsAt === Infinity ? DEFAULT_LEASE : endsAt - Date.now();
    return { acquisition: String(token), note: /#(.*)/s.exec(uuid)?.[1] ?? null, heldFor: Date.now() - since, remaining, revoked: false };
}
function statusOf(table, key) {
    const all = table.holders(key);
    const writer = all.find(({ permits }) => permits === undefined);
    const { note, heldFor, remaining } = writer === undefined ? STRANGER : describe(writer);
    const holders = all.filter((one) => one !== writer).map((one) => Object.assign(describe(one), { permitNumbers: [...one.permitNumbers] }));
    return {
        locked: writer !== undefined || table.busy.has(key),
        note,
        heldFor,
        remaining,
        queueLength: table.waiters(key).filter(({ fifo }) => fifo).length,
        permitsHeld: holders.length,
        ...(holders.length > 0 && { holders }),
        ...(writer?.isFinished && { finished: true }),
    };
}
function listed(table, key) {
    const holders = table.holders(key);
    const waiters = table.waiters(key).length;
    return { key, kind: kindOf(holders[0]), waiters, holders: holders.length > 0 ? holders.map(describe) : [STRANGER] };
}
function kindOf(holder) {
    if (holder?.permits === undefined) {
        return holder?.isFinished ? "finished" : "exclusive";
    }
    return holder.permits === READERS ? "shared" : "permits";
}
