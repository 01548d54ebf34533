/** Writes the events of `everlock_testkit::history` to a file, one in each line. Times are in microseconds. */

import { openSync, writeSync } from "node:fs";

export type Kind = "write" | "read" | "upgradable" | { permits: { of: number; take: number } };

interface Owned {
  key: string;
  owner: string;
}

export type Event =
  | (Owned & {
      event: "held";
      kind: Kind;
      token: number | null;
      asked: number;
      from: number;
      until: number;
      renewed: number;
      permits: readonly number[];
    })
  | (Owned & { event: "lost"; since: number; at: number })
  | (Owned & { event: "denied"; at: number; validUntil: number })
  | (Owned & { event: "minimum"; from: number; until: number })
  | (Owned & { event: "unanswered"; at: number; downgrade: boolean })
  | (Owned & { event: "mayStay"; until: number; isAttempt: boolean })
  | {
      event: "call";
      owner: string;
      proxy: number;
      path: string;
      what: string;
      request: unknown;
      response: { status: number; body: unknown; dur: number } | null;
      sent: number;
      ended: number;
    };

export class History {
  /** How often each action ended in each way. */
  readonly counts: Record<string, number> = {};
  readonly #file: number;
  readonly #clockOffset: number;

  /** @param clockOffset - How far the clock of the run is ahead of the monotonic clock. */
  constructor(path: string, clockOffset: number) {
    this.#file = openSync(path, "a");
    this.#clockOffset = clockOffset;
  }

  now(): number {
    return Number(process.hrtime.bigint() / 1_000n) + this.#clockOffset;
  }

  record(event: Event): void {
    writeSync(this.#file, `${JSON.stringify(event)}\n`);
  }

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }
}
