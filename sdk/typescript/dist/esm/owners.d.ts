/**
 * Lets a client have at most one held `Lock` for each key and uuid.
 *
 * The server takes all requests with one uuid for those of one holder. Steps don't separate two holders either, since
 * neither can tell the other's step from one whose response it has lost.
 *
 * Invariants:
 * - A `Lock` is lost before another acquire of one of its keys and its uuid is sent. After an upgrade, it is lost at the grant.
 * - A call that fails the check of its service takes nothing over.
 * - Of the calls that overlap in time, only the last one that does not fail gets a `Lock`.
 */
import type { Acquisition, Service } from "./service.js";
import type { AcquireOptions } from "./types.js";
type Keys = Pick<AcquireOptions, "key" | "also">;
/** A call of `lock`, until it fails or its lock ends. */
interface Claim extends Keys {
    readonly uuid: string;
    /** Its place among the claims that are not indexed yet. */
    position: number | undefined;
    /** Undefined until the grant. */
    hold: Acquisition | undefined;
    /** The number of calls that began before the grant, and have not failed. */
    laterCalls: number;
}
/** The same operations, with the invariants of this file. */
export declare function withOneLockPerOwner(service: Service, claims: Claims): Service;
/** The claims of one client. Most are never searched for, so they are indexed only before a search. */
export declare class Claims {
    #private;
    /** The claims of this owner with one of these keys. */
    of({ key, also }: Keys, uuid: string): Claim[];
    /** The key of each lock that is held. */
    heldKeys(): string[];
    /** The claims that this acquire takes over. A new uuid has none, and a call that is already aborted sends nothing. */
    before(options: AcquireOptions): Claim[];
    add({ key, also }: Keys, uuid: string): Claim;
    /** Returns the lock, unless a later call has it too, or may get it. */
    grant(claim: Claim, hold: Acquisition): Acquisition;
    delete(claim: Claim): void;
}
export {};
