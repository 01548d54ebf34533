// A program with both packages. The compiler checks these tests, too.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as http from "@everlock/client";
import * as addon from "@everlock/node";

// Code that is written for the addon.
function report(everlock: addon.Everlock, send: (lock: addon.Lock) => unknown): Promise<unknown> {
  return everlock.withLock({ key: "report", wait: 0 }, send);
}

function classesOf(exports: object): Map<string, Function> {
  return new Map(Object.entries(exports).filter(([name]) => /^[A-Z]/.test(name)));
}

for (const [name, fake] of [["@everlock/client", new http.FakeEverlock()], ["@everlock/node", new addon.FakeEverlock()]] as const) {
  test(`the FakeEverlock of ${name} stands in for the addon's Everlock`, async () => {
    assert.equal(await report(fake, (lock) => lock instanceof addon.Lock), true);
    await assert.rejects(report(fake, () => fake.lose("report")), addon.LockLostError);
    fake.setBusy("report");
    await assert.rejects(report(fake, () => assert.fail("sent")), addon.ContendedError);
    assert.ok(fake instanceof addon.Everlock);
  });
}

test("an object without the methods is no Everlock", () => {
  // @ts-expect-error -- The types must not accept everything.
  assert.throws(() => report({}, () => {}), TypeError);
});

test("both packages have the same classes, and instanceof has the same result for them", () => {
  assert.notEqual(http.ContendedError, addon.ContendedError);
  const [reference, other] = [classesOf(http), classesOf(addon)];
  assert.deepEqual(new Set(other.keys()), new Set(reference.keys()));
  for (const [name, { prototype }] of reference) {
    const values: object[] = [Object.create(prototype), Object.create(other.get(name)!.prototype)];
    for (const [parent, kind] of reference) {
      const expected: boolean = kind.prototype.isPrototypeOf(values[0]);
      const results = values.flatMap((value) => [value instanceof kind, value instanceof other.get(parent)!]);
      assert.deepEqual(results, [expected, expected, expected, expected], `${name}, ${parent}`);
    }
  }
});

test("instanceof narrows an error of the addon to the class of either package", async () => {
  const everlock = new addon.Everlock("memory://");
  const error = await report(everlock, () => report(everlock, () => {})).catch((cause: unknown) => cause);
  assert.deepEqual([error instanceof http.ContendedError && error.attempts, error instanceof addon.ContendedError && error.attempts], [1, 1]);
});
