// Programs that compile with a release also compile with the current types. scripts/record-release.sh
// adds a release, and readme.test.ts runs its examples.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import ts from "typescript";
import { breaks } from "./compare.js";

const ERRORS = [
  "Everlock",
  "Authentication",
  "Configuration",
  "Contended",
  "InvalidRequest",
  "LockLost",
  "NotHeld",
  "RateLimited",
  "Timeout",
  "Unavailable",
  "UnexpectedResponse",
];

// Where two releases conflict, the later one stands. See docs/internals/release-differences.md.
const CONFLICTS: Readonly<Record<string, readonly string[]>> = {
  b389d16: [
    // `ErrorCode` includes the server's codes, and any that a later server adds.
    "ErrorCode has an incompatible type",
    ...ERRORS.map((name) => `${name}Error.code has an incompatible type`),
    "ClientOptions.onReleaseFailure has an incompatible type",
    ...["NotAcquired", "NotExtended", "NotReleased"].map((name) => `${name}.code has become required`),
    // An acquire with `wait` has no number of retries, and one that was refused made no attempt.
    "Acquired.config.retryAttempts has an incompatible type",
    "NotAcquired.config has an incompatible type",
    "NotAcquired.lockAcquisitionAttempts has an incompatible type",
    "AcquireResponse has an incompatible type",
    // These refer to the types above.
    ...["Everlock", "Evermind"].flatMap((name) => [
      `${name}.acquire has an incompatible type`,
      `typeof ${name} has incompatible parameters`,
      `typeof ${name}.fromEnv has an incompatible type`,
      `typeof ${name}.fromEnv has incompatible parameters`,
    ]),
    // It is a union: either `lease` or `extendBy` is required.
    "ExtendOptions can't be extended",
  ],
};

const root = fileURLToPath(new URL("../../", import.meta.url));
const current = `${root}dist/esm/index.d.ts`;
const releases = readdirSync(`${root}test/releases`);
const entryOf = (release: string): string => `${root}test/releases/${release}/index.d.ts`;
const program = ts.createProgram([current, ...releases.map((release) => entryOf(release))], {
  strict: true,
  exactOptionalPropertyTypes: true,
  target: ts.ScriptTarget.ES2022,
  module: ts.ModuleKind.NodeNext,
  lib: ["lib.es2023.d.ts", "lib.dom.d.ts"],
  types: [],
});

test("the releases are recorded", () => assert.ok(releases.length >= 2));

for (const release of releases) {
  test(`the types of ${release} are kept`, () => {
    assert.deepEqual(breaks(program, entryOf(release), current), [...(CONFLICTS[release] ?? [])].toSorted());
  });
}
