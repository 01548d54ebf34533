"use strict";
/** What the options of a request say about its kind of lock. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.READERS = void 0;
exports.permitsOf = permitsOf;
exports.hasLeaseAsMinimum = hasLeaseAsMinimum;
/** The number of permits that stands for a read lock. */
exports.READERS = 10_000;
/** The permits that a request allows. Undefined if it holds the lock alone. */
function permitsOf({ shared, upgradable, downgrade, permits }) {
    return shared || upgradable || downgrade ? exports.READERS : permits ?? undefined;
}
/** Whether only the lease keeps the minimum hold of this request. */
function hasLeaseAsMinimum(options) {
    return permitsOf(options) !== undefined || options.exclusive === true;
}
