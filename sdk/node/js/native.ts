/** The classes of the addon. `src/port.rs` and `sdk/binding/src/calls.rs` explain their methods. */

/** A client of the library. */
export interface NativeClient {
  readonly opaque: unique symbol;
}

/** The calls of a client. */
export type Operation = "acquire" | "lock" | "extend" | "release" | "status" | "list" | "revoke" | "settle" | "close";

/** The calls of a lock. */
export type Change = "extend" | "setTimeLimit" | "upgrade" | "downgrade" | "release" | "releaseOnNodes";

/** Why a lock is lost. */
export type LossCause = "expired" | "failed_over" | "gone" | "revoked" | "time_limit" | "max_hold";

/** The library, for one evaluation of this package. */
export interface NativePort {
  listen(wake: (() => void) | undefined, keepsAlive: boolean): void;
  client(number: number, options: string): NativeClient;
  call(number: number, client: NativeClient, operation: Operation, body: string): void;
  change(number: number, lock: number, operation: Change, millis: number): void;
  finish(number: number, lock: number, body: string): void;
  cancel(number: number): void;
  collect(): string;
  answer(question: number, user: string | undefined, password: string): void;
  fail(question: number, problem: string): void;
  remaining(lock: number): number;
  maxLease(client: NativeClient): number;
  loss(lock: number): LossCause | null;
  disown(lock: number): void;
}

/** What the addon exports. */
export interface Addon {
  readonly Port: new () => NativePort;
}
