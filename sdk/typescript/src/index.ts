/**
 * Distributed locks with fencing tokens: a client of everlock and the Evermind lock API.
 *
 * @packageDocumentation
 */

export { type Environment, Everlock, Evermind } from "./client.js";
export {
  AuthenticationError,
  ConfigurationError,
  ContendedError,
  type ErrorCode,
  type ErrorDetails,
  EverlockError,
  InvalidRequestError,
  LockLostError,
  NotHeldError,
  RateLimitedError,
  TimeoutError,
  UnavailableError,
  UnexpectedResponseError,
} from "./errors.js";
export { FakeEverlock } from "./fake/client.js";
export type { JobLock, JobOptions, JobResult, LastRun, RunEnd, StopReason } from "./jobs.js";
export type { ListOptions, ListResponse, ListedHolder, ListedLock, RevokeOptions, RevokeResponse } from "./listing.js";
export { Lock } from "./lock.js";
export type { RetryOptions } from "./retry.js";
export type { Fetch } from "./transport.js";
export type {
  Abortable,
  AcquireConfig,
  AcquireOptions,
  AcquireResponse,
  Acquired,
  ClientOptions,
  ExtendOptions,
  ExtendResponse,
  Extended,
  Failure,
  HeldLock,
  Leftover,
  LockEvent,
  LockOptions,
  NotAcquired,
  NotExtended,
  NotReleased,
  ReleaseOptions,
  ReleaseResponse,
  Released,
  StatusOptions,
  StatusResponse,
} from "./types.js";
export { uuidv7 } from "./uuid.js";
