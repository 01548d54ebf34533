/** What the options of a request say about its kind of lock. */

import type { AcquireOptions } from "./types.js";

/** The number of permits that stands for a read lock. */
export const READERS = 10_000;

/** The permits that a request allows. Undefined if it holds the lock alone. */
export function permitsOf({ shared, upgradable, downgrade, permits }: AcquireOptions): number | undefined {
  return shared || upgradable || downgrade ? READERS : permits ?? undefined;
}

/** Whether only the lease keeps the minimum hold of this request. */
export function hasLeaseAsMinimum(options: AcquireOptions): boolean {
  return permitsOf(options) !== undefined || options.exclusive === true;
}
