// A program with two copies of the client: one from `import`, and one from `require`.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import * as imported from "@everlock/client";

const required = createRequire(import.meta.url)("@everlock/client") as typeof imported;

function classesOf(copy: object): Map<string, Function> {
  return new Map(Object.entries(copy).filter(([name]) => /^[A-Z]/.test(name)));
}

test("instanceof has the same result for both copies of each class", () => {
  assert.notEqual(imported.ContendedError, required.ContendedError);
  const [own, other] = [classesOf(imported), classesOf(required)];
  for (const [name, { prototype }] of own) {
    const value: object = Object.create(prototype);
    for (const [parent, kind] of own) {
      const expected: boolean = kind.prototype.isPrototypeOf(value);
      assert.deepEqual([value instanceof kind, value instanceof other.get(parent)!], [expected, expected], `${name}, ${parent}`);
    }
  }
});

test("a program's subclass matches only its own instances", () => {
  class Busy extends imported.ContendedError {}
  assert.ok(new Busy("contended", "") instanceof Busy);
  assert.ok(new Busy("contended", "") instanceof required.ContendedError);
  assert.ok(!(new imported.ContendedError("contended", "") instanceof Busy));
});

test("other values are no instances", () => {
  const values: unknown[] = [null, undefined, 1, "", Object.create(null), new DOMException("", "TimeoutError"), required.TimeoutError.prototype];
  assert.deepEqual(values.filter((value) => value instanceof imported.TimeoutError), []);
});
