"use strict";
/** The lease of a lock whose caller has chosen none. Times are in milliseconds. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.LONGEST_LEASE = exports.DEFAULT_LEASE = void 0;
exports.withinMaxHold = withinMaxHold;
exports.leaseUpToOf = leaseUpToOf;
const names_js_1 = require("./names.js");
/** The server's default for `lease`. A proxy raises it for a lock that is renewed, if its servers need that. */
exports.DEFAULT_LEASE = 10_000;
/** No deployment allows a longer lease. */
exports.LONGEST_LEASE = 604_800_000;
/** Shortens a default lease, so that it outlasts the rest of a maximum hold by `DEFAULT_LEASE` at most. */
function withinMaxHold(lease, rest) {
    return Math.min(lease, Math.floor(Math.max(rest, 0)) + exports.DEFAULT_LEASE);
}
/** The longest first lease that the proxy may choose for this lock, or `undefined` if it has no choice. */
function leaseUpToOf({ lease, renew = true, maxHold, timeLimit }) {
    return renew && !(0, names_js_1.isGiven)(lease) ? Math.min(withinMaxHold(exports.LONGEST_LEASE, maxHold ?? Infinity), timeLimit ?? Infinity) : undefined;
}
