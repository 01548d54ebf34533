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

import { ByName } from "./by-name.js";
import { ContendedError } from "./errors.js";
import { isGiven, namesOf, ownerOf } from "./names.js";
import { stepOf } from "./operations.js";
import type { Acquisition, Service } from "./service.js";
import type { AcquireOptions, ReleaseOptions, Released } from "./types.js";

const TAKEN_OVER = "a later call of this client has asked for it with the same uuid. Leave out uuid, so that each call has its own";
const RELEASED = "it was released with its uuid";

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
export function withOneLockPerOwner(service: Service, claims: Claims): Service {
  function takenOverBy(options: AcquireOptions): Claim[] {
    const earlier = claims.before(options);
    if (earlier.length > 0) {
      service.check(options, ownerOf(options));
    }
    return earlier;
  }

  return {
    ...service,
    acquire: async (options) => takingOver(takenOverBy(options), options, () => service.acquire(options)),
    async hold(options, defaultNote, onReleaseFailure) {
      if (!isGiven(options.uuid)) {
        // No other call can have a new uuid before its grant.
        const hold = await service.hold(options, defaultNote, onReleaseFailure);
        return claims.grant(claims.add(options, hold.term.grant.config.uuid), hold);
      }
      const earlier = takenOverBy(options);
      const claim = claims.add(options, ownerOf(options));
      try {
        return await takingOver(earlier, options, async () => claims.grant(claim, await service.hold(options, defaultNote, onReleaseFailure)));
      } catch (error) {
        claims.delete(claim);
        throw error;
      }
    },
    release: (options) => releasing(claims.of(options, options.uuid), options, () => service.release(options)),
  };
}

/** Ends the earlier locks, and then acquires. They stay lost if that fails, since the server may have executed it. */
async function takingOver<T extends object>(earlier: readonly Claim[], options: AcquireOptions, acquire: () => Promise<T>): Promise<T> {
  if (options.upgrade === true) {
    return upgrading(earlier, acquire);
  }
  for (const claim of earlier) {
    claim.laterCalls += 1;
    claim.hold?.abandon(TAKEN_OVER);
  }
  try {
    return await acquire();
  } catch (error) {
    for (const claim of earlier) {
      claim.laterCalls -= 1;
    }
    throw error;
  }
}

/** An upgrade needs the read lock to be renewed while it waits. So it ends that only when it is granted. */
async function upgrading<T extends object>(earlier: readonly Claim[], acquire: () => Promise<T>): Promise<T> {
  const result = await acquire();
  if (!("acquired" in result) || result.acquired === true) {
    earlier.forEach((claim) => claim.hold?.abandon(TAKEN_OVER));
  }
  return result;
}

/** Tells the locks that a release by their uuid ends. One with a step may be about an earlier acquisition, and then fails. */
async function releasing(claims: readonly Claim[], options: ReleaseOptions, release: () => Promise<Released>): Promise<Released> {
  const isAlone = !options.shared && !options.permits;
  // If the options are the `Lock` itself, its holder knows of the release, and its signal would abort this call.
  const isTold = ({ term, signal }: Acquisition): boolean => (term.grant.permit === undefined) === isAlone && signal !== options.signal;
  const holds = claims.flatMap(({ hold }) => hold ?? []).filter((hold) => isTold(hold));
  // The release of a lost lock frees its other keys.
  const tell = (): void => holds.forEach((hold) => hold.lose(RELEASED));
  if (!isGiven(stepOf(options))) {
    tell();
  }
  const released = await release();
  tell();
  return released;
}

/** The claims of one client. Most are never searched for, so they are indexed only before a search. */
export class Claims {
  readonly #byName = new ByName<Claim>();
  readonly #unindexed: Claim[] = [];

  /** The claims of this owner with one of these keys. */
  of({ key, also }: Keys, uuid: string): Claim[] {
    for (const claim of this.#unindexed.splice(0)) {
      claim.position = undefined;
      this.#byName.add(namesOf(claim), claim);
    }
    return this.#byName.of(namesOf({ key, also, uuid }));
  }

  /** The key of each lock that is held. */
  heldKeys(): string[] {
    return [...this.#byName.of(), ...this.#unindexed].filter(({ hold }) => hold !== undefined && hold.remainingMs(hold.term) > 0).map(({ key }) => key);
  }

  /** The claims that this acquire takes over. A new uuid has none, and a call that is already aborted sends nothing. */
  before(options: AcquireOptions): Claim[] {
    return isGiven(options.uuid) && options.signal?.aborted !== true ? this.of(options, ownerOf(options)) : [];
  }

  add({ key, also }: Keys, uuid: string): Claim {
    const claim = { key: String(key), also: also?.map(String), uuid, position: this.#unindexed.length, hold: undefined, laterCalls: 0 };
    this.#unindexed.push(claim);
    return claim;
  }

  /** Returns the lock, unless a later call has it too, or may get it. */
  grant(claim: Claim, hold: Acquisition): Acquisition {
    if (claim.laterCalls > 0) {
      hold.abandon(TAKEN_OVER);
      const key = JSON.stringify(String(hold.term.grant.config.key));
      throw new ContendedError("contended", `the lock is busy: ${TAKEN_OVER} (key ${key})`);
    }
    claim.hold = hold;
    hold.onEnd(() => this.delete(claim));
    return hold;
  }

  delete(claim: Claim): void {
    if (claim.position !== undefined) {
      const last = this.#unindexed.pop() as Claim;
      if (last !== claim) {
        this.#unindexed[claim.position] = last;
        last.position = claim.position;
      }
      claim.position = undefined;
      return;
    }
    this.#byName.delete(namesOf(claim), claim);
  }
}
