"use strict";
/** What `Everlock` and `Lock` need from a source of locks: a proxy, the addon of `@everlock/node`, or the test double. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.SERVICE = void 0;
/** The private option of a client that replaces its proxy. */
exports.SERVICE = Symbol("service");
