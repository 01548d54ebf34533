// Bun runs this file, too, and replaces Vitest by its own functions.

import { ContendedError, FakeEverlock } from "@everlock/client";
import { expect, test, vi } from "vitest";

test("the double follows fake timers", async () => {
  vi.useFakeTimers();
  const everlock = new FakeEverlock();
  const lock = await everlock.lock({ key: "report", minHold: 3_600_000 });
  const waiting = everlock.lock({ key: "report", wait: 600_000 }).catch((error) => error);
  vi.runAllTimers();
  expect(await waiting).toBeInstanceOf(ContendedError);
  await lock.release();
  expect(await everlock.status({ key: "report" })).toMatchObject({ finished: true, remaining: 3_000_000 });
  vi.advanceTimersByTime(3_000_000);
  expect(await everlock.status({ key: "report" })).toMatchObject({ locked: false });
  vi.useRealTimers();
});
