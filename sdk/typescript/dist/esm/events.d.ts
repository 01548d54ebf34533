/**
 * Tells a client's `onEvent` of the waits and holds of `lock` and `withLock`.
 *
 * Invariants:
 * - A wait that has a result has one event, and so has each hold.
 * - The hook runs in the asynchronous context of the caller, and nothing that it does changes a result.
 */
import type { Service } from "./service.js";
import type { LockEvent } from "./types.js";
import type { Warnings } from "./warnings.js";
type OnEvent = (event: LockEvent) => unknown;
/** The same operations, with events if there is a hook. */
export declare function withEvents(service: Service, onEvent: OnEvent | undefined, warnings: Warnings): Service;
export {};
