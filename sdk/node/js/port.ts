/**
 * The connection of this event loop to the library's thread: it numbers the calls, and hands out their outcomes.
 *
 * Invariants:
 * - The process stays alive while a call is under way, and for nothing else.
 * - An exit waits for the releases, also for those that a later listener of `exit` begins.
 */

import { setInterval } from "node:timers";
import { MAX_DELAY } from "../../typescript/src/clock.js";
import { ConfigurationError } from "../../typescript/src/errors.js";
import type { Warnings } from "../../typescript/src/warnings.js";
import { loadAddon } from "./load.js";
import type { Change, LossCause, NativeClient, NativePort, Operation } from "./native.js";
import { Numbers } from "./numbers.js";

/** The body of a call that has failed. */
export interface Refusal extends Readonly<Record<string, unknown>> {
  readonly code: string;
  readonly message: string;
}

/** How a call has ended. */
export type Outcome<T> = readonly [kind: "done", call: number, body: T] | readonly [kind: "failed", call: number, body: Refusal];

type Event =
  | Outcome<never>
  | readonly [kind: "lost", lock: number, cause: LossCause | null]
  | readonly [kind: "warning", client: number, text: string];

/** A call in progress. Its outcome never rejects. */
export interface Call<T> {
  readonly number: number;
  readonly outcome: Promise<Outcome<T>>;
}

/** What has a number. A lock has that of the call that has acquired it. */
interface Entry {
  readonly number: number;
  readonly operation: Operation | Change | undefined;
  /** For a call, until its outcome arrives. */
  resolve: ((outcome: Outcome<never>) => void) | undefined;
  outcome: Promise<Outcome<never>> | undefined;
  /** For a lock, until its loss. */
  holder: Holder | undefined;
  /** For a client. */
  warnings: WeakRef<Warnings> | undefined;
}

/** What hears of the loss of a lock. */
export interface Holder {
  loseFor(cause: LossCause): void;
}

let shared: Port | undefined;

/** The addon is loaded at the first call of this function, so that `FakeEverlock` works on each system. */
export function port(): Port {
  return (shared ??= new Port());
}

/** See {@link port}. */
export class Port {
  readonly native: NativePort = new (loadAddon().Port)(() => this.#collect());
  readonly #entries = new Numbers<Entry>();
  readonly #collected = new FinalizationRegistry<number>((client) => this.#entries.delete(client));
  readonly #keepAlive = setInterval(() => {}, MAX_DELAY).unref();
  /** The number of calls that are under way. */
  #calls = 0;
  #isExiting = false;

  constructor() {
    process.on("exit", () => {
      this.#isExiting = true;
      this.native.finish();
    });
  }

  /** Throws a {@link ConfigurationError} if the library refuses these options. */
  client(options: object, warnings: Warnings): NativeClient {
    const number = this.#entries.next();
    let client: NativeClient;
    try {
      client = this.native.client(number, JSON.stringify(options));
    } catch (error) {
      throw new ConfigurationError((error as Error).message);
    }
    this.#add(number, undefined).warnings = new WeakRef(warnings);
    this.#collected.register(warnings, number);
    return client;
  }

  /** Begins a call of a client. */
  call<T>(client: NativeClient, operation: Operation, request: object): Call<T> {
    const number = this.#entries.next();
    this.native.call(number, client, operation, JSON.stringify(request));
    return this.#begun(number, operation);
  }

  /** Begins a call of a lock. */
  change<T>(lock: number, operation: Change, millis: number = 0): Call<T> {
    const number = this.#entries.next();
    this.native.change(number, lock, operation, millis);
    return this.#begun(number, operation);
  }

  /** Waits for the releases that are under way. */
  async releases(): Promise<void> {
    await Promise.all(this.#entries.values().map(({ operation, outcome }) => operation === "release" && outcome));
  }

  /** Waits for a call that this signal cancels. It rejects with the signal's reason, unless the call has succeeded anyway. */
  async cancellable<T>({ number, outcome }: Call<T>, signal: AbortSignal): Promise<Outcome<T>> {
    const cancel = (): void => this.native.cancel(number);
    signal.addEventListener("abort", cancel);
    const ended = await outcome;
    signal.removeEventListener("abort", cancel);
    if (ended[0] === "failed") {
      signal.throwIfAborted();
    }
    return ended;
  }

  /** Keeps the holder of a lock, and tells it of a loss. Without a holder, it keeps only the number. */
  watch(lock: number, holder: Holder | undefined): void {
    const entry = this.#entries.get(lock);
    if (entry !== undefined) {
      entry.holder = holder;
    }
  }

  /** Frees the number of a lock. */
  forget(lock: number): void {
    this.#entries.delete(lock);
  }

  #add(number: number, operation: Entry["operation"]): Entry {
    const entry = { number, operation, resolve: undefined, outcome: undefined, holder: undefined, warnings: undefined };
    this.#entries.add(entry);
    return entry;
  }

  #begun<T>(number: number, operation: Operation | Change): Call<T> {
    if (this.#isExiting) {
      this.native.finish();
    } else if (this.#calls === 0) {
      this.#keepAlive.ref();
    }
    this.#calls += 1;
    const entry = this.#add(number, operation);
    entry.outcome = new Promise((resolve) => (entry.resolve = resolve));
    return { number, outcome: entry.outcome };
  }

  #collect(): void {
    for (const event of JSON.parse(this.native.collect()) as Event[]) {
      const entry = this.#entries.get(event[1]);
      if (event[0] === "lost") {
        entry?.holder?.loseFor(event[2] ?? "gone");
      } else if (event[0] === "warning") {
        reportLater(entry?.warnings?.deref(), event[2]);
      } else if (entry !== undefined) {
        this.#end(entry, event);
      }
    }
    if (this.#calls === 0) {
      this.#keepAlive.unref();
    }
  }

  #end(entry: Entry, outcome: Outcome<never>): void {
    entry.resolve?.(outcome);
    entry.resolve = entry.outcome = undefined;
    this.#calls -= 1;
    if (entry.operation !== "lock" || outcome[0] === "failed") {
      this.#entries.delete(entry.number);
    }
  }
}

/** If `onWarning` throws, the rest of the batch must not be lost. */
function reportLater(warnings: Warnings | undefined, text: string): void {
  queueMicrotask(() => warnings?.report(text));
}
