// The cases for renewals and time limits that all clients share. The README of testing/scenarios describes them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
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
