/**
 * Records for how long the SDK reports a lock as held.
 *
 * The client relies on each `remainingMs` that it has read, until it ends the hold or `isHeld` is false.
 */

import type { History, Kind } from "./history.js";
import type { Requests } from "./requests.js";
import type { Lock } from "./sdk.js";

const READ_EVERY_MS = 10;

/** What all holds of one acquisition share. */
export interface Acquisition {
  readonly history: History;
  readonly requests: Requests;
  readonly owner: string;
  readonly renews: boolean;
}

export class Hold {
  readonly lock: Lock;
  readonly kind: Kind;
  readonly #of: Acquisition;
  readonly #asked: number;
  readonly #from: number;
  #promised = 0;
  #reading: NodeJS.Timeout | undefined;

  /** @param asked - When the call for this lock or conversion began. */
  constructor(of: Acquisition, lock: Lock, kind: Kind, asked: number) {
    this.lock = lock;
    this.kind = kind;
    this.#of = of;
    this.#asked = asked;
    this.#from = of.history.now();
    this.#reading = setInterval(() => this.#read(), READ_EVERY_MS);
    lock.signal.addEventListener("abort", () => this.#lost());
    this.#read();
  }

  get isOver(): boolean {
    return this.#reading === undefined;
  }

  /** Called before the client gives up the lock. */
  end(): void {
    this.#read();
    this.#record();
  }

  #read(): void {
    const at = this.#of.history.now();
    if (this.lock.isHeld) {
      this.#promised = Math.max(this.#promised, at + Math.floor(this.lock.remainingMs * 1_000));
    } else {
      this.#record();
    }
  }

  #lost(): void {
    if (this.isOver) {
      return;
    }
    this.#record();
    const { history, owner, renews } = this.#of;
    const { code } = ((this.lock.signal.reason as Error).cause ?? {}) as { code?: unknown };
    const [key, at] = [this.lock.key, history.now()];
    if (code === "not_held" || code === "held_by_another") {
      history.record({ event: "denied", key, owner, at, validUntil: this.#promised });
    } else if (renews && code !== "revoked") {
      // A renewal is due after a third of the validity.
      const start = Math.max(this.#from, this.#renewed());
      history.record({ event: "lost", key, owner, since: start + Math.floor((at - start) / 3), at });
    }
  }

  #renewed(): number {
    const sent = this.#of.requests.renewed(this.lock.key, this.#of.owner);
    return sent > this.#from ? sent : 0;
  }

  #record(): void {
    if (this.isOver) {
      return;
    }
    clearInterval(this.#reading);
    this.#reading = undefined;
    const { history, owner } = this.#of;
    const until = Math.max(this.#from, Math.min(history.now(), this.#promised));
    const times = { asked: this.#asked, from: this.#from, until, renewed: this.#renewed() };
    for (const [key, token] of Object.entries(this.lock.fencingTokens)) {
      history.record({ event: "held", key, owner, kind: this.kind, token, permits: this.lock.permitNumbers, ...times });
    }
  }
}
