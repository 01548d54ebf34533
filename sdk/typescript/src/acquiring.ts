/** Acquires a lock for `lock` and `withLock`, with enough validity to begin the work. */

import { elapsedSince, now } from "./clock.js";
import { DEFAULT_LEASE, leaseUpToOf, withinMaxHold } from "./default-lease.js";
import { ContendedError, type EverlockError, InvalidRequestError, NotHeldError, RateLimitedError, UnavailableError } from "./errors.js";
import { Hold } from "./hold.js";
import { isGiven } from "./names.js";
import type { Operations } from "./operations.js";
import type { HoldRequest } from "./service.js";
import { TimeLimit, maxLeaseOf } from "./time-limit.js";
import type { Reply } from "./transport.js";
import type { Acquired, LockOptions } from "./types.js";
import { answeredAt, remaining, validityOf } from "./validity.js";
import { longestWaitOf, waitFor, waitForRun } from "./waiting.js";

/** Acquires a lock for this uuid, which is new unless the options have one. */
export async function acquireHold(
  operations: Operations,
  given: HoldRequest,
  uuid: string,
  onReleaseFailure: ((error: EverlockError) => void) | undefined,
): Promise<Hold> {
  const started = now();
  const [wanted, timeLimit] = [given.lease ?? DEFAULT_LEASE, given.timeLimit ?? Infinity];
  // The field comes first, since V8 is slow to add one to a copy.
  const uncut = { leaseUpTo: undefined as number | undefined, ...given };
  uncut.leaseUpTo = leaseUpToOf(given);
  let options = timeLimit < wanted ? { ...uncut, lease: timeLimit } : uncut;
  let first: Reply<Acquired>;
  try {
    first = await operations.acquire(options, uuid, given.period ? waitForRun : waitFor);
  } catch (error) {
    if (options === uncut || isGiven(given.lease) || maxLeaseOf(error) === undefined) {
      throw error;
    }
    // The server's default is the maximum lease, which ends before the limit.
    options = uncut;
    first = await operations.acquire(options, uuid);
  }
  const { renew = true, minHold = first.body.config.minHold ?? 0 } = options;
  // Renewals need not cover `minHold` again.
  const asked = options === uncut ? Math.min(first.body.config.lease, wanted) : wanted;
  try {
    const fresh = await valid(operations, options, first, () => Math.floor(longestWaitOf(options) - elapsedSince(started)));
    const [maxHold, hasOwnUuid] = [options.maxHold ?? Infinity, !isGiven(options.uuid)];
    // A server that ignores `leaseUpTo` sends no `renewalLease`.
    const { renewalLease, config } = fresh.body;
    const hasChosenLease = renewalLease !== undefined;
    const [firstLease, lease] = hasChosenLease ? [config.lease, withinMaxHold(renewalLease, maxHold)] : [asked, asked];
    const limit = timeLimit === Infinity ? undefined : new TimeLimit(answeredAt(fresh) + timeLimit, timeLimit <= Math.max(firstLease, renew ? 0 : minHold));
    const granted = renew ? fresh : await coveringMinimum(operations, options, fresh);
    return new Hold(operations, granted, { renew, lease, hasChosenLease, minHold, maxHold, hasOwnUuid, onReleaseFailure }, limit);
  } catch (error) {
    if (!isGiven(options.uuid)) {
      operations.undo(first.body.config);
    }
    throw error;
  }
}

/** If a grant has expired on its way, or can't be renewed, the rest of the wait goes on. */
async function valid(
  operations: Operations,
  options: LockOptions,
  first: Reply<Acquired>,
  left: () => number,
): Promise<Reply<Acquired>> {
  const { lease, uuid } = first.body.config;
  let granted: Reply<Acquired>;
  try {
    granted = await refreshed(operations, options, first);
  } catch (error) {
    const wait = left();
    if (wait <= 0 || ![ContendedError, NotHeldError, UnavailableError, RateLimitedError].some((kind) => error instanceof kind)) {
      throw error;
    }
    return valid(operations, options, await operations.acquire({ ...options, wait }, uuid), left);
  }
  if (remaining(validityOf(granted, lease)) === 0) {
    const key = JSON.stringify(String(options.key));
    const shortest = lease === options.timeLimit ? "time limit" : "lease";
    throw new UnavailableError("unavailable", `the response took longer than the ${shortest}: choose a longer one (key ${key})`);
  }
  return granted;
}

/** Renews the lease if the response was slow, or did not say how long the server waited. */
async function refreshed(operations: Operations, options: LockOptions, first: Reply<Acquired>): Promise<Reply<Acquired>> {
  const { lease, uuid } = first.body.config;
  if (remaining(validityOf(first, lease)) >= lease / 2) {
    return first;
  }
  // A second acquire with the same uuid renews the lease. With permits, it would wait behind other clients.
  const again = { ...options, uuid, lease, wait: undefined, retryAttempts: 0 };
  const isAlone = first.body.permit === undefined;
  return isAlone ? operations.acquire(again, uuid) : operations.prolong(first, lease, options.signal);
}

/** Makes a lock that is not renewed valid for its `minHold`, unless that is longer than the maximum lease. */
async function coveringMinimum(
  operations: Operations,
  { minHold = 0, signal }: LockOptions,
  granted: Reply<Acquired>,
): Promise<Reply<Acquired>> {
  try {
    return minHold > granted.body.config.lease ? await operations.prolong(granted, minHold, signal) : granted;
  } catch (error) {
    if (error instanceof InvalidRequestError && error.code === "invalid_request") {
      return granted;
    }
    throw error;
  }
}
