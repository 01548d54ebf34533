/**
 * Lets the last of several calls of `lock` with one uuid have the lock, as over HTTP.
 *
 * The library refuses a grant while another request with that owner and one of its keys is under way. So a call that
 * overtakes an earlier one ends that one, and asks again. Its owner has the lock by then.
 */

import { ByName } from "../../typescript/src/by-name.js";
import { type Call, type Outcome, port } from "./port.js";

/** A call of `lock` with a uuid of the caller. */
interface Rival {
  /** A later call has a higher one. */
  readonly number: number;
  call: Call<unknown> | undefined;
  /** The outcome that a later call has left for this one. */
  refusal: Outcome<never> | undefined;
}

/** The calls of one client that are under way. */
export class Rivals {
  readonly #all = new ByName<Rival>();
  #count = 0;

  /** Sends the request for a lock with these names once it is `ready`, and again after it has overtaken others. */
  async lock<T>(names: readonly string[], ready: Promise<unknown>, send: () => Call<T>): Promise<Outcome<T>> {
    const own: Rival = { number: (this.#count += 1), call: undefined, refusal: undefined };
    const ask = async (): Promise<Outcome<T>> => {
      const outcome = own.refusal ?? (await (own.call = send()).outcome);
      return outcome[0] === "failed" ? (own.refusal ?? outcome) : outcome;
    };
    const hasEarlier = this.#all.has(names);
    this.#all.add(names, own);
    try {
      await ready;
      const outcome = await ask();
      // All other refusals of an acquire have the field `acquired`.
      const isOverlap = outcome[0] === "failed" && outcome[2].code === "contended" && !("acquired" in outcome[2]);
      if (!isOverlap || own.refusal !== undefined || !hasEarlier) {
        return outcome;
      }
      const others = this.#all.of(names).filter((rival) => rival !== own);
      if (others.some(({ number }) => number > own.number)) {
        return outcome;
      }
      await Promise.allSettled(others.map((rival) => refuse(rival, outcome)));
      return await ask();
    } finally {
      this.#all.delete(names, own);
    }
  }
}

function refuse(rival: Rival, refusal: Outcome<never>): Promise<unknown> | undefined {
  rival.refusal = refusal;
  if (rival.call !== undefined) {
    port().native.cancel(rival.call.number);
  }
  return rival.call?.outcome;
}
