// The types of the client. The compiler checks them before the tests run.

import { test } from "node:test";
import type {
  AcquireOptions,
  AcquireResponse,
  Acquired,
  ClientOptions,
  Everlock,
  ExtendOptions,
  ExtendResponse,
  Extended,
  ListOptions,
  ListResponse,
  Lock,
  NotAcquired,
  ReleaseOptions,
  ReleaseResponse,
  Released,
  RevokeOptions,
  RevokeResponse,
  StatusOptions,
  StatusResponse,
} from "@everlock/client";
import type { paths } from "./generated/schema.js";

// Whether two types are the same.
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
function isTrue<T extends true>(_?: T): void {}

// The options and results have the fields of the HTTP API, with the same types.
type Path = "/lock/acquire" | "/lock/extend" | "/lock/release" | "/lock/status" | "/lock/list" | "/lock/revoke";
type Request<P extends Path> = paths[P]["post"]["requestBody"]["content"]["application/json"];
type Response<P extends Path> = paths[P]["post"]["responses"][200]["content"]["application/json"];
// The note is sent as part of the uuid.
type Sent<T> = { [K in keyof T as Exclude<K, "signal" | "note">]-?: Exclude<T[K], undefined> };
// The client warns of unknown options itself, and does not send them.
type Received<P extends Path> = Exclude<keyof Response<P>, "warnings">;
type Fields<T> = T extends unknown ? keyof T : never;
isTrue<Sent<AcquireOptions> extends Required<Request<"/lock/acquire">> ? true : false>();
isTrue<Sent<ExtendOptions> extends Required<Request<"/lock/extend">> ? true : false>();
isTrue<Sent<ReleaseOptions> extends Required<Request<"/lock/release">> ? true : false>();
isTrue<Sent<StatusOptions> extends Required<Request<"/lock/status">> ? true : false>();
isTrue<Same<keyof Sent<AcquireOptions>, keyof Request<"/lock/acquire">>>();
isTrue<Same<keyof Sent<ExtendOptions>, keyof Request<"/lock/extend">>>();
isTrue<Same<keyof Sent<ReleaseOptions>, keyof Request<"/lock/release">>>();
isTrue<Same<keyof Sent<StatusOptions>, keyof Request<"/lock/status">>>();
isTrue<AcquireResponse extends Response<"/lock/acquire"> ? true : false>();
isTrue<ExtendResponse extends Response<"/lock/extend"> ? true : false>();
isTrue<ReleaseResponse extends Response<"/lock/release"> ? true : false>();
isTrue<StatusResponse extends Response<"/lock/status"> ? true : false>();
isTrue<Same<Fields<AcquireResponse>, Received<"/lock/acquire">>>();
isTrue<Same<Fields<ExtendResponse>, Received<"/lock/extend">>>();
isTrue<Same<Fields<ReleaseResponse>, Received<"/lock/release">>>();
isTrue<Same<Fields<StatusResponse>, Received<"/lock/status">>>();
isTrue<Same<keyof Sent<ListOptions>, keyof Request<"/lock/list">>>();
isTrue<Same<keyof Sent<RevokeOptions>, keyof Request<"/lock/revoke">>>();
isTrue<ListResponse extends Response<"/lock/list"> ? true : false>();
isTrue<RevokeResponse extends Response<"/lock/revoke"> ? true : false>();

declare const everlock: Everlock;
declare const maybe: boolean;

export async function steps(): Promise<void> {
  const plain = await everlock.acquire({ key: "k" });
  isTrue<Same<typeof plain, Acquired>>();
  const soft = await everlock.acquire({ key: "k", softFail: true });
  isTrue<Same<typeof soft, AcquireResponse>>();
  const either = await everlock.acquire({ key: "k", softFail: maybe });
  isTrue<Same<typeof either, AcquireResponse>>();
  isTrue<Same<typeof soft, Acquired | NotAcquired>>();
  isTrue<Same<Extract<typeof soft, { acquired: true }>, Acquired>>();
  // @ts-expect-error: a key is required
  await everlock.acquire({});
  // @ts-expect-error: a lease is a number
  await everlock.acquire({ key: "k", lease: "10s" });

  // The config of a response has the options of an extension and of a release.
  await everlock.extend(plain.config);
  // @ts-expect-error: a time is required
  await everlock.extend({ key: "k", uuid: "u" });
  const extended = await everlock.extend({ ...plain.config, extendBy: 1 });
  isTrue<Same<typeof extended, Extended>>();
  const softly = await everlock.extend({ ...plain.config, extendBy: 1, softFail: true });
  isTrue<Same<typeof softly, ExtendResponse>>();
  const released = await everlock.release(plain.config);
  isTrue<Same<typeof released, Released>>();
  const perhaps = await everlock.release({ ...plain.config, softFail: true });
  isTrue<Same<typeof perhaps, ReleaseResponse>>();
}

export async function holds(): Promise<void> {
  const promised = await everlock.withLock({ key: "k" }, async (lock) => lock.fencingToken);
  isTrue<Same<typeof promised, number>>();
  const plain = await everlock.withLock({ key: "k" }, () => "text");
  isTrue<Same<typeof plain, string>>();
  await using lock = await everlock.lock({ key: "k" });
  isTrue<Same<typeof lock, Lock>>();
  // @ts-expect-error: the token is read-only
  lock.fencingToken = 1;
}

isTrue<typeof fetch extends NonNullable<ClientOptions["fetch"]> ? true : false>();

test("the types are valid", () => {});
