// The hook `onEvent`, with servers and with the test double, and the README's recipe for OpenTelemetry.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { readFileSync, readdirSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type ClientOptions, ConfigurationError, ContendedError, FakeEverlock, InvalidRequestError, type LockEvent } from "@everlock/client";
import { LockLostError, RateLimitedError, TimeoutError, UnavailableError } from "@everlock/client";
import { SpanStatusCode, context as contexts, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { Everlock, anyServer, endpointOf, httpTest, isAboutNodes, linkTo } from "./client.js";
import { refuse } from "./faults.js";
import { type Server, eventually } from "./servers.js";

let server: Server;
before(async () => {
  server = await anyServer();
});
after(() => server.stop());

let clients = 0;

// A client with locks of its own, and its events.
function observed(Client: typeof Everlock | typeof FakeEverlock, options: Partial<ClientOptions> = {}): [Everlock, LockEvent[]] {
  const events: LockEvent[] = [];
  clients += 1;
  return [new Client({ endpoint: endpointOf(server), prefix: `p${clients}`, onEvent: (event) => events.push(event), ...options }), events];
}

const kinds = (events: LockEvent[]): string[] => events.map(({ kind }) => kind);
const untimed = (events: LockEvent[]): object[] => events.map((event) => Object.fromEntries(Object.entries(event).filter(([field]) => field !== "duration")));

function fail(): never {
  throw new Error("on purpose");
}

for (const Client of [Everlock, FakeEverlock]) {
  describe(`the events of ${Client.name}`, { concurrency: true }, () => {
    test("a wait and a hold have their fields", async () => {
      const [everlock, events] = observed(Client);
      const began = performance.now();
      const token = await everlock.withLock({ key: "k", also: ["a"], note: "web-1" }, async ({ fencingToken }) => {
        await assert.rejects(everlock.lock({ key: "k", wait: 200 }), ContendedError);
        return fencingToken;
      });
      assert.deepEqual(untimed(events), [
        { kind: "acquired", name: "k", token },
        { kind: "refused", name: "k", reason: "contended", holder: "web-1" },
        { kind: "released", name: "k", token },
      ]);
      const [wait, refusal, hold] = events.map(({ duration }) => duration) as [number, number, number];
      assert.ok(refusal > 100 && refusal < hold && wait + hold <= performance.now() - began, String([wait, refusal, hold]));
    });

    test("each way to end a hold has one event", async () => {
      const [everlock, events] = observed(Client);
      const lock = await everlock.lock({ key: "k" });
      assert.equal(lock.release(), lock.release());
      await lock.release();
      assert.deepEqual(kinds(events), ["acquired", "released"]);
      await lock[Symbol.asyncDispose]();
      await (await everlock.lock({ key: "k" }))[Symbol.asyncDispose]();
      await assert.rejects(everlock.withLock({ key: "k" }, fail), /on purpose/);
      assert.deepEqual(kinds(events), ["acquired", "released", "acquired", "released", "acquired", "released"]);
    });

    test("conversions are a part of the hold", async () => {
      const [everlock, events] = observed(Client);
      const first = await everlock.lock({ key: "k", upgradable: true });
      await assert.rejects(first.downgrade(), TypeError);
      const last = await (await first.upgrade()).downgrade();
      await first.release();
      await last.release();
      assert.deepEqual(untimed(events), [
        { kind: "acquired", name: "k", token: first.fencingToken },
        { kind: "released", name: "k", token: last.fencingToken },
      ]);
    });

    test("a loss has one event, at once and in the context of the caller", async () => {
      const [storage, seen] = [new AsyncLocalStorage<string>(), [] as unknown[]];
      const [everlock] = observed(Client, { onEvent: ({ kind, token }) => seen.push([kind, token, storage.getStore()]) });
      const lock = await storage.run("caller", () => everlock.lock({ key: "k" }));
      await everlock.release({ key: "k", uuid: lock.uuid });
      await eventually("the loss is reported", () => seen.length > 1);
      await assert.rejects(lock.release(), LockLostError);
      assert.deepEqual(seen, [["acquired", lock.fencingToken, "caller"], ["lost", lock.fencingToken, "caller"]]);
    });

    test("a loss that only the release shows is no release", async () => {
      const [everlock, events] = observed(Client);
      const work = everlock.withLock({ key: "k" }, (lock) => everlock.release(lock));
      await assert.rejects(work, LockLostError);
      assert.deepEqual(kinds(events), ["acquired", "lost"]);
    });

    test("single steps, invalid options and an abort have no event", async () => {
      const [everlock, events] = observed(Client);
      const { config } = await everlock.acquire({ key: "k" });
      await assert.rejects(everlock.lock({ key: "k", lease: -1 }), InvalidRequestError);
      const aborting = new AbortController();
      const waiting = everlock.lock({ key: "k", wait: Infinity, signal: aborting.signal });
      aborting.abort(await everlock.acquire({ key: "k", wait: 0 }).catch((error: unknown) => error));
      await assert.rejects(waiting, (error) => error === aborting.signal.reason);
      await everlock.release(config);
      assert.deepEqual(events, []);
    });

    for (const [way, onEvent] of Object.entries({ throws: fail, rejects: async (): Promise<void> => fail() })) {
      test(`a hook that ${way} changes no result, even if its warning throws`, async () => {
        const warnings: string[] = [];
        const [everlock] = observed(Client, { onEvent, onWarning: (text) => void (isAboutNodes(text) || (warnings.push(text) && fail())) });
        const isHeld = await everlock.withLock({ key: "k" }, async (lock) => {
          await assert.rejects(everlock.lock({ key: "k", wait: 0 }), ContendedError);
          return lock.isHeld;
        });
        assert.deepEqual([isHeld, (await everlock.status({ key: "k" })).locked], [true, false]);
        assert.deepEqual(warnings, ["acquired", "refused", "released"].map((kind) => `onEvent has failed for the event ${kind} (key "k"): Error: on purpose`));
      });
    }

    for (const way of ["at once", "after an await"]) {
      test(`a lock that the hook takes ${way} has no events`, async () => {
        const [seen, done] = [[] as string[], [] as string[]];
        const take = ({ kind }: LockEvent): void => {
          if (seen.push(kind) < 10) {
            void everlock.withLock({ key: kind }, () => {}).then(() => done.push(kind));
          }
        };
        const [everlock] = observed(Client, { onEvent: way === "at once" ? take : async (event): Promise<void> => take(await sleep(1, event)) });
        await everlock.withLock({ key: "k" }, () => {});
        await eventually("the hook has had its locks", () => done.length >= 2);
        await sleep(10);
        assert.deepEqual(seen, ["acquired", "released"]);
      });
    }

    test("the hook is a function", () => {
      assert.throws(() => observed(Client, { onEvent: "record" as never }), ConfigurationError);
    });
  });
}

test("an outage refuses a wait, and a release or a downgrade that fails in it still ends the hold", async (context) => {
  const link = await linkTo(server);
  context.after(() => link.stop());
  const [everlock, events] = observed(Everlock, { endpoint: link.url, retry: false });
  const [one, other] = [await everlock.lock({ key: "one", lease: 30_000 }), await everlock.lock({ key: "other", lease: 30_000 })];
  link.cut("acquire");
  await assert.rejects(everlock.lock({ key: "k", wait: 0 }), UnavailableError);
  assert.deepEqual(untimed(events).at(-1), { kind: "refused", name: "k", reason: "unavailable" });
  await assert.rejects(one.downgrade());
  link.cut("release");
  await assert.rejects(other.release(), UnavailableError);
  assert.deepEqual(events.slice(3).map(({ kind, name }) => [kind, name]), [["released", "one"], ["released", "other"]]);
});

httpTest("the reason is the proxy's code, and `unavailable` without an answer", async (context) => {
  const link = await linkTo(server);
  context.after(() => link.stop());
  const [everlock, events] = observed(Everlock, { endpoint: link.url, retry: false });
  link.plan(refuse(429, "too_many_requests"), { drop: true, response: "reset" });
  await assert.rejects(everlock.lock({ key: "k", wait: 0 }), RateLimitedError);
  await assert.rejects(everlock.lock({ key: "k", wait: 0 }), UnavailableError);
  const [impatient, timeouts] = observed(Everlock, { endpoint: link.url, retry: false, timeoutMs: 50 });
  link.always(() => ({ drop: true, response: "nothing" }));
  await assert.rejects(impatient.lock({ key: "k", wait: 0 }), TimeoutError);
  link.mend();
  assert.deepEqual([...events, ...timeouts].map(({ reason }) => reason), ["too_many_requests", "unavailable", "unavailable"]);
});

test("the recipe of the README makes spans below that of the caller", async (context) => {
  const [link, exporter] = [await linkTo(server), new InMemorySpanExporter()];
  context.after(() => link.stop());
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  contexts.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  const folder = new URL("./generated/", import.meta.url);
  const files = readdirSync(folder).filter((name) => name.endsWith(".js")).map((name) => new URL(name, folder));
  process.env["EVERLOCK_ENDPOINT"] = link.url;
  const { everlock }: { everlock: Everlock } = await import(String(files.find((file) => readFileSync(file, "utf8").includes("@opentelemetry"))));

  const [token, caller] = await trace.getTracer("test").startActiveSpan("job", async (span) => {
    const lock = await everlock.lock({ key: "traced", note: "web-1" });
    await assert.rejects(everlock.lock({ key: "traced", wait: 1_000 }), ContendedError);
    await everlock.release({ key: "traced", uuid: lock.uuid });
    link.cut("acquire");
    await assert.rejects(everlock.lock({ key: "traced", wait: 100 }), UnavailableError);
    return [lock.fencingToken, span.spanContext().spanId];
  });

  const [wait, hold, ...spans] = exporter.getFinishedSpans();
  assert.deepEqual([wait?.name, hold?.name, hold?.attributes["lock.outcome"], hold?.status.code], ["lock wait", "lock hold", "released", SpanStatusCode.UNSET]);
  assert.deepEqual(spans.map(({ name, attributes, status }) => [name, attributes, status.code]), [
    ["lock wait", { "lock.name": "traced", "lock.outcome": "acquired", "lock.token": token }, SpanStatusCode.UNSET],
    ["lock wait", { "lock.name": "traced", "lock.outcome": "refused", "lock.reason": "contended", "lock.holder": "web-1" }, SpanStatusCode.UNSET],
    ["lock hold", { "lock.name": "traced", "lock.outcome": "lost", "lock.token": token }, SpanStatusCode.ERROR],
    ["lock wait", { "lock.name": "traced", "lock.outcome": "refused", "lock.reason": "unavailable" }, SpanStatusCode.ERROR],
  ]);
  assert.ok(spans.every(({ parentSpanContext }) => parentSpanContext?.spanId === caller));
  const [seconds, nanos] = spans[2]!.duration;
  assert.ok(seconds + nanos / 1e9 > 0.5, "the hold covers the second wait");
});
