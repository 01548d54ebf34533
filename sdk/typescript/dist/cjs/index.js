"use strict";
/**
 * Distributed locks with fencing tokens: a client of everlock and the Evermind lock API.
 *
 * @packageDocumentation
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.uuidv7 = exports.Lock = exports.FakeEverlock = exports.UnexpectedResponseError = exports.UnavailableError = exports.TimeoutError = exports.RateLimitedError = exports.NotHeldError = exports.LockLostError = exports.InvalidRequestError = exports.EverlockError = exports.ContendedError = exports.ConfigurationError = exports.AuthenticationError = exports.Evermind = exports.Everlock = void 0;
var client_js_1 = require("./client.js");
Object.defineProperty(exports, "Everlock", { enumerable: true, get: function () { return client_js_1.Everlock; } });
Object.defineProperty(exports, "Evermind", { enumerable: true, get: function () { return client_js_1.Evermind; } });
var errors_js_1 = require("./errors.js");
Object.defineProperty(exports, "AuthenticationError", { enumerable: true, get: function () { return errors_js_1.AuthenticationError; } });
Object.defineProperty(exports, "ConfigurationError", { enumerable: true, get: function () { return errors_js_1.ConfigurationError; } });
Object.defineProperty(exports, "ContendedError", { enumerable: true, get: function () { return errors_js_1.ContendedError; } });
Object.defineProperty(exports, "EverlockError", { enumerable: true, get: function () { return errors_js_1.EverlockError; } });
Object.defineProperty(exports, "InvalidRequestError", { enumerable: true, get: function () { return errors_js_1.InvalidRequestError; } });
Object.defineProperty(exports, "LockLostError", { enumerable: true, get: function () { return errors_js_1.LockLostError; } });
Object.defineProperty(exports, "NotHeldError", { enumerable: true, get: function () { return errors_js_1.NotHeldError; } });
Object.defineProperty(exports, "RateLimitedError", { enumerable: true, get: function () { return errors_js_1.RateLimitedError; } });
Object.defineProperty(exports, "TimeoutError", { enumerable: true, get: function () { return errors_js_1.TimeoutError; } });
Object.defineProperty(exports, "UnavailableError", { enumerable: true, get: function () { return errors_js_1.UnavailableError; } });
Object.defineProperty(exports, "UnexpectedResponseError", { enumerable: true, get: function () { return errors_js_1.UnexpectedResponseError; } });
var client_js_2 = require("./fake/client.js");
Object.defineProperty(exports, "FakeEverlock", { enumerable: true, get: function () { return client_js_2.FakeEverlock; } });
var lock_js_1 = require("./lock.js");
Object.defineProperty(exports, "Lock", { enumerable: true, get: function () { return lock_js_1.Lock; } });
var uuid_js_1 = require("./uuid.js");
Object.defineProperty(exports, "uuidv7", { enumerable: true, get: function () { return uuid_js_1.uuidv7; } });
