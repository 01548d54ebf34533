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

/** The addon takes numbers of 32 bits, and V8 needs no memory for those below this one. */
const NUMBERS = 2 ** 30;

let shared: Port | undefined;

/** The addon is loaded at the first call of this function, so that `FakeEverlock` works on each system. */
export function port(): Port {
  return (shared ??= new Port());
}

/** See {@link port}. */
export class Port {
  readonly native: NativePort = new (loadAddon().Port)(() => this.#collect());
  /** The listener of each lock that is held. A lock has the number of the call that has acquired it. */
  readonly locks: Map<number, (cause: LossCause) => void> = new Map();
  readonly #calls = new Map<number, (outcome: Outcome<never>) => void>();
  readonly #releases = new Map<number, Promise<unknown>>();
  readonly #clients = new Map<number, WeakRef<Warnings>>();
  readonly #collected = new FinalizationRegistry<number>((client) => this.#clients.delete(client));
  readonly #keepAlive = setInterval(() => {}, MAX_DELAY).unref();
  #last = 0;
  #isExiting = false;

  constructor() {
    process.on("exit", () => {
      this.#isExiting = true;
      this.native.finish();
    });
  }

  /** Throws a {@link ConfigurationError} if the library refuses these options. */
  client(options: object, warnings: Warnings): NativeClient {
    const number = this.#next();
    let client: NativeClient;
    try {
      client = this.native.client(number, JSON.stringify(options));
    } catch (error) {
      throw new ConfigurationError((error as Error).message);
    }
    this.#clients.set(number, new WeakRef(warnings));
    this.#collected.register(warnings, number);
    return client;
  }

  /** Begins a call of a client. */
  call<T>(client: NativeClient, operation: Operation, request: object): Call<T> {
    const number = this.#next();
    this.native.call(number, client, operation, JSON.stringify(request));
    return this.#begun(number, operation);
  }

  /** Begins a call of a lock. */
  change<T>(lock: number, operation: Change, millis: number = 0): Call<T> {
    const number = this.#next();
    this.native.change(number, lock, operation, millis);
    return this.#begun(number, operation);
  }

  /** Waits for the releases that are under way. */
  async releases(): Promise<void> {
    await Promise.all(this.#releases.values());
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

  #next(): number {
    do {
      this.#last = (this.#last + 1) % NUMBERS;
    } while (this.locks.has(this.#last) || this.#calls.has(this.#last) || this.#clients.has(this.#last));
    return this.#last;
  }

  #begun<T>(number: number, operation: Operation | Change): Call<T> {
    if (this.#isExiting) {
      this.native.finish();
    } else if (this.#calls.size === 0) {
      this.#keepAlive.ref();
    }
    const outcome = new Promise<Outcome<T>>((resolve) => this.#calls.set(number, resolve));
    if (operation === "release") {
      this.#releases.set(number, outcome);
    }
    return { number, outcome };
  }

  #collect(): void {
    for (const event of JSON.parse(this.native.collect()) as Event[]) {
      if (event[0] === "lost") {
        this.locks.get(event[1])?.(event[2] ?? "gone");
      } else if (event[0] === "warning") {
        // If `onWarning` throws, the rest of the batch must not be lost.
        queueMicrotask(() => this.#clients.get(event[1])?.deref()?.report(event[2]));
      } else {
        this.#calls.get(event[1])?.(event);
        this.#calls.delete(event[1]);
        this.#releases.delete(event[1]);
      }
    }
    if (this.#calls.size === 0) {
      this.#keepAlive.unref();
    }
  }
}
