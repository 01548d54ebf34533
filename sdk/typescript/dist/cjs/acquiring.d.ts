/** Acquires a lock for `lock` and `withLock`, with enough validity to begin the work. */
import { type EverlockError } from "./errors.js";
import { Hold } from "./hold.js";
import type { Operations } from "./operations.js";
import type { HoldRequest } from "./service.js";
/** Acquires a lock for this uuid, which is new unless the options have one. */
export declare function acquireHold(operations: Operations, given: HoldRequest, uuid: string, onReleaseFailure: ((error: EverlockError) => void) | undefined): Promise<Hold>;
