/**
 * Lets a client have at most one held `Lock` for each key and uuid.
 *
 * The server takes all requests with one uuid for those of one holder. Steps don't separate two holders either, since
 * neither can tell the other's step from one whose response it has lost.
 *
 * Invariants:
 * - A `Lock` is lost before another acquire of one of its keys and its uuid is sent. After an upgrade, it is lost at the grant.
 * - Of the calls that overlap in time, only the last one that does not fail gets a `Lock`.
 */
import type { Service } from "./service.js";
/** The same operations, with the invariants of this file. */
export declare function withOneLockPerOwner(service: Service): Service;
