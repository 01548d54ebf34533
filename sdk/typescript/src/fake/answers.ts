/** The grants and errors of the test double, with the fields that a proxy sends. */

import { DEFAULT_LEASE } from "../default-lease.js";
import type { ErrorCode, EverlockError } from "../errors.js";
import { hasLeaseAsMinimum, permitsOf } from "../kinds.js";
import { isGiven } from "../names.js";
import { heldBy } from "../response.js";
import type { AcquireConfig, AcquireOptions, Acquired } from "../types.js";
import type { Holders } from "./table.js";

const STATUSES: Readonly<Record<string, number>> = { invalid_request: 400, not_held: 404, unavailable: 503 };

/** An error with a body, which `softFail` returns. */
export function refusal(
  kind: typeof EverlockError,
  code: ErrorCode,
  reason: string,
  key?: string,
  fields: { readonly retryAfter?: number; readonly [field: string]: unknown } = {},
): EverlockError {
  const which = key === undefined ? "" : ` (key ${JSON.stringify(String(key))})`;
  const body = { code, message: reason + which, ...fields };
  return new kind(code, (heldBy(body) ?? reason) + which, { status: STATUSES[code] ?? 409, retryAfterMs: fields.retryAfter, body });
}

/** Whether `leaseUpTo` has an effect on this request. */
function mayRaiseLease(options: AcquireOptions): boolean {
  return isGiven(options.leaseUpTo) && !(options.minHold && hasLeaseAsMinimum(options));
}

/** The lease of a request, without its minimum hold. The default for renewed locks is that of a proxy with `--dev`. */
export function leaseOf(options: AcquireOptions): number {
  const raised = mayRaiseLease(options) ? Math.min(options.leaseUpTo ?? 0, DEFAULT_LEASE) : 0;
  return Math.max(options.lease ?? DEFAULT_LEASE, raised);
}

/** The minimum hold with which a lock begins. */
export function minHoldOf({ minHold, period = 0, retries }: AcquireOptions): number {
  return minHold ?? (retries ? 0 : Math.floor(period / 2));
}

/** The options with their defaults. */
export function configOf(options: AcquireOptions, uuid: string): AcquireConfig {
  const { key, also, take, exclusive, wait, period, retries } = options;
  const [permits, minHold] = [permitsOf(options), minHoldOf(options)];
  const retryAttempts = options.retryAttempts ?? (isGiven(wait) ? undefined : 10);
  return {
    key,
    uuid,
    lease: Math.max(leaseOf(options), hasLeaseAsMinimum(options) ? minHold : 0),
    retryDelay: options.retryDelay ?? 500,
    retryJitter: options.retryJitter ?? 0,
    fifo: options.fifo ?? false,
    ...Object.fromEntries(Object.entries({ also, permits, take, wait, retryAttempts, period }).filter(([, value]) => isGiven(value))),
    ...(exclusive && { exclusive }),
    ...(period && retries && { retries }),
    ...(minHold > 0 && !hasLeaseAsMinimum(options) && { minHold }),
  };
}

/** The result of the acquire that has made these holders. */
export function grantOf(holders: Holders, options: AcquireOptions): Acquired {
  const [{ uuid, token, step, permitNumbers }] = holders;
  const [config, [permit]] = [configOf(options, uuid), permitNumbers];
  return {
    acquired: true,
    message: null,
    config,
    lockAcquisitionAttempts: 1,
    validity: config.lease,
    ...(mayRaiseLease(options) && { renewalLease: DEFAULT_LEASE }),
    fencingToken: token,
    step: String(step),
    ...(!!options.also?.length && { fencingTokens: Object.fromEntries(holders.map((one) => [one.key, one.token])) }),
    ...(permit !== undefined && { permit }),
    ...(permitNumbers.length > 1 && { permitNumbers: [...permitNumbers] }),
  };
}
