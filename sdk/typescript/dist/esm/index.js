/**
 * Distributed locks with fencing tokens: a client of everlock and the Evermind lock API.
 *
 * @packageDocumentation
 */
export { Everlock, Evermind } from "./client.js";
export { AuthenticationError, ConfigurationError, ContendedError, EverlockError, InvalidRequestError, LockLostError, NotHeldError, RateLimitedError, TimeoutError, UnavailableError, UnexpectedResponseError, } from "./errors.js";
export { FakeEverlock } from "./fake/client.js";
export { Lock } from "./lock.js";
export { uuidv7 } from "./uuid.js";
