/**
 * Lets the last of several calls of `lock` with one uuid have the lock, as over HTTP.
 *
 * The library refuses a grant while another request with that owner and one of its keys is under way. So a call that
 * overtakes an earlier one ends that one, and asks again. Its owner has the lock by then.
 */

import { type Call, type Outcome, port } from "./port.js";

/** A call of `lock` with a uuid of the caller. */
interface Rival {
  readonly names: readonly string[];
  call: Call<unknown> | undefined;
  /** The outcome that a later call has left for this one. */
  refusal: Outcome<never> | undefined;
}

/** The calls of one client that are under way. */
export class Rivals {
  /** The oldest comes first. */
  readonly #all = new Set<Rival>();

  /** Sends the request for a lock with these names once it is `ready`, and again after it has overtaken others. */
  async lock<T>(names: readonly string[], ready: Promise<unknown>, send: () => Call<T>): Promise<Outcome<T>> {
    const earlier = this.#of(names);
    const own: Rival = { names, call: undefined, refusal: undefined };
    const ask = async (): Promise<Outcome<T>> => {
      const outcome = own.refusal ?? (await (own.call = send()).outcome);
      return outcome[0] === "failed" ? (own.refusal ?? outcome) : outcome;
    };
    this.#all.add(own);
    try {
      await ready;
      const outcome = await ask();
      // All other refusals of an acquire have the field `acquired`.
      const isOverlap = outcome[0] === "failed" && outcome[2].code === "contended" && !("acquired" in outcome[2]);
      if (!isOverlap || own.refusal !== undefined || earlier.length === 0 || this.#of(names).at(-1) !== own) {
        return outcome;
      }
      await Promise.allSettled(earlier.filter((rival) => this.#all.has(rival)).map((rival) => refuse(rival, outcome)));
      return await ask();
    } finally {
      this.#all.delete(own);
    }
  }

  #of(names: readonly string[]): Rival[] {
    return [...this.#all].filter((rival) => rival.names.some((name) => names.includes(name)));
  }
}

function refuse(rival: Rival, refusal: Outcome<never>): Promise<unknown> | undefined {
  rival.refusal = refusal;
  if (rival.call !== undefined) {
    port().native.cancel(rival.call.number);
  }
  return rival.call?.outcome;
}
