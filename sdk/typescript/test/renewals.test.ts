// The cases for renewals and time limits that all clients share. The README of testing/scenarios describes them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Renewals } from "../src/renewals.js";
import { type Limited, type Outcome, type Pace, cutLease, isTooNear, nextRenewal, releaseAfter } from "../src/schedule.js";

interface Table {
  readonly renewals: (Omit<Pace, "within"> & { after: Outcome; within?: number; next: number })[];
  readonly leases: (Limited & { reserve: number; asks: number | null })[];
  readonly releases: (Limited & { after: number | null })[];
}

const table = JSON.parse(readFileSync(new URL("../../../../testing/scenarios/renewals.json", import.meta.url), "utf8")) as Table;

test("renewals are due as in the table", () => {
  for (const row of table.renewals) {
    assert.equal(nextRenewal(row.after, { within: Infinity, ...row }), row.next, JSON.stringify(row));
  }
});

test("a time limit cuts leases as in the table", () => {
  for (const row of table.leases) {
    assert.equal(isTooNear(row) ? null : cutLease(row, row.reserve), row.asks, JSON.stringify(row));
  }
});

test("a lost lock is released as in the table", () => {
  for (const row of table.releases) {
    assert.equal(releaseAfter(row) ?? null, row.after, JSON.stringify(row));
  }
});

test("of the late responses that were under way together, one is followed by a renewal without a timer", async (context) => {
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const answers: ((tookMs: number) => void)[] = [];
  const renewals = new Renewals({
    lease: () => 10_000,
    isAwaited: () => false,
    isAtLimit: () => false,
    remainingMs: () => 5_000,
    withinMs: () => Infinity,
    renew: () => new Promise((resolve) => answers.push(resolve)),
  });
  const countAfter = async (index: number, tookMs: number): Promise<number> => {
    answers[index]!(tookMs);
    await nextTurn();
    return answers.length;
  };
  renewals.hurry();
  renewals.hurry();
  assert.deepEqual([await countAfter(0, 4_400), await countAfter(1, 4_400), await countAfter(2, 4_400), await countAfter(3, 10)], [3, 3, 4, 4]);
});
