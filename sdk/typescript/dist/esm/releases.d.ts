/**
 * Keeps the releases of one client away from its later acquires with the same uuid.
 *
 * Invariant: an acquire is sent only after all earlier releases of its keys and uuid have ended or are cancelled.
 */
import { Abort } from "./abort.js";
import type { HeldLock } from "./types.js";
/** The releases of one client. */
export declare class Releases {
    #private;
    /** Waits until all releases have ended. */
    settled(): Promise<void>;
    /** Prevents the planned releases that `settled` does not wait for. */
    stopPlanned(): void;
    /** Runs releases of a lock. Their signal is aborted if the owner acquires the lock again. */
    track<T>(lock: HeldLock, release: (stopped: Abort) => Promise<T>, isAwaited?: boolean): Promise<T>;
    /** Records an acquire with a uuid that may have been used before. Resolves when it can be sent. */
    beforeAcquire(lock: HeldLock): Promise<unknown>;
    /** Returns a function that tells whether the owner may have begun to acquire the lock again since now. */
    watch(lock: HeldLock): () => boolean;
}
