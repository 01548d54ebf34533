"use strict";
/** The grants and errors of the test double, with the fields that a proxy sends. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.refusal = refusal;
exports.leaseOf = leaseOf;
exports.minHoldOf = minHoldOf;
exports.configOf = configOf;
exports.grantOf = grantOf;
const default_lease_js_1 = require("../default-lease.js");
const kinds_js_1 = require("../kinds.js");
const names_js_1 = require("../names.js");
const response_js_1 = require("../response.js");
const STATUSES = { invalid_request: 400, not_held: 404, unavailable: 503 };
/** An error with a body, which `softFail` returns. */
function refusal(kind, code, reason, key, fields = {}) {
    const which = key === undefined ? "" : ` (key ${JSON.stringify(String(key))})`;
    const body = { code, message: reason + which, ...fields };
    return new kind(code, ((0, response_js_1.heldBy)(body) ?? reason) + which, { status: STATUSES[code] ?? 409, retryAfterMs: fields.retryAfter, body });
}
/** Whether `leaseUpTo` has an effect on this request. */
function mayRaiseLease(options) {
    return (0, names_js_1.isGiven)(options.leaseUpTo) && !(options.minHold && (0, kinds_js_1.hasLeaseAsMinimum)(options));
}
/** The lease of a request, without its minimum hold. The default for renewed locks is that of a proxy with `--dev`. */
function leaseOf(options) {
    const raised = mayRaiseLease(options) ? Math.min(options.leaseUpTo ?? 0, default_lease_js_1.DEFAULT_LEASE) : 0;
    return Math.max(options.lease ?? default_lease_js_1.DEFAULT_LEASE, raised);
}
/** The minimum hold with which a lock begins. */
function minHoldOf({ minHold, period = 0, retries }) {
    return minHold ?? (retries ? 0 : Math.floor(period / 2));
}
/** The options with their defaults. */
function configOf(options, uuid) {
    const { key, also, take, exclusive, wait, period, retries } = options;
    const [permits, minHold] = [(0, kinds_js_1.permitsOf)(options), minHoldOf(options)];
    const retryAttempts = options.retryAttempts ?? ((0, names_js_1.isGiven)(wait) ? undefined : 10);
    return {
        key,
        uuid,
        lease: Math.max(leaseOf(options), (0, kinds_js_1.hasLeaseAsMinimum)(options) ? minHold : 0),
        retryDelay: options.retryDelay ?? 500,
        retryJitter: options.retryJitter ?? 0,
        fifo: options.fifo ?? false,
        ...Object.fromEntries(Object.entries({ also, permits, take, wait, retryAttempts, period }).filter(([, value]) => (0, names_js_1.isGiven)(value))),
        ...(exclusive && { exclusive }),
        ...(period && retries && { retries }),
        ...(minHold > 0 && !(0, kinds_js_1.hasLeaseAsMinimum)(options) && { minHold }),
    };
}
/** The result of the acquire that has made these holders. */
function grantOf(holders, options) {
    const [{ uuid, token, step, permitNumbers }] = holders;
    const [config, [permit]] = [configOf(options, uuid), permitNumbers];
    return {
        acquired: true,
        message: null,
        config,
        lockAcquisitionAttempts: 1,
        validity: config.lease,
        ...(mayRaiseLease(options) && { renewalLease: default_lease_js_1.DEFAULT_LEASE }),
        fencingToken: token,
        step: String(step),
        ...(!!options.also?.length && { fencingTokens: Object.fromEntries(holders.map((one) => [one.key, one.token])) }),
        ...(permit !== undefined && { permit }),
        ...(permitNumbers.length > 1 && { permitNumbers: [...permitNumbers] }),
    };
}
