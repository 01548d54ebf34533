/** What the options of a request say about its kind of lock. */
import type { AcquireOptions } from "./types.js";
/** The number of permits that stands for a read lock. */
export declare const READERS = 10000;
/** The permits that a request allows. Undefined if it holds the lock alone. */
export declare function permitsOf({ shared, upgradable, downgrade, permits }: AcquireOptions): number | undefined;
/** Whether only the lease keeps the minimum hold of this request. */
export declare function hasLeaseAsMinimum(options: AcquireOptions): boolean;
