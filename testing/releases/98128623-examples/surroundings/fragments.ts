// Calls the examples for TypeScript that are functions or have a hook.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Everlock, type Lock, LockLostError } from "@everlock/client";
import { trace } from "@opentelemetry/api";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";

// block recipes/13

const exporter = new InMemorySpanExporter();
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
const { everlock } = await import("./traced.js");
const spans = exporter.getFinishedSpans().map((span) => `${span.name}: ${span.attributes["lock.outcome"]}`);
assert.deepEqual(spans, ["lock wait: acquired", "lock hold: released"]);

const end = new Error("the end of the test");
const step = async (lock: Lock): Promise<void> => {
  console.log(`leading with token ${lock.fencingToken}`);
  throw end;
};
await assert.rejects(lead(everlock, step), end);
