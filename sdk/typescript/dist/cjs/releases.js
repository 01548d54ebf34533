"use strict";
/**
 * Keeps the releases of one client away from its later acquires with the same uuid.
 *
 * Invariant: an acquire is sent only after all earlier releases of its keys and uuid have ended or are cancelled.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Releases = void 0;
const abort_js_1 = require("./abort.js");
const names_js_1 = require("./names.js");
/** The number of acquires that are remembered. It bounds their memory. */
const REMEMBERED = 10_000;
/** The releases of one client. */
class Releases {
    #pending = new Set();
    /** The number of the last acquire of each name, the oldest first. */
    #acquires = new Map();
    #count = 0;
    /** Acquires up to this number may have had any name. */
    #forgotten = 0;
    /** Waits until all releases have ended. */
    async settled() {
        const awaited = [...this.#pending].filter(({ isAwaited }) => isAwaited);
        if (awaited.length > 0) {
            await Promise.all(awaited.map(({ ended }) => ended));
            await this.settled();
        }
    }
    /** Runs releases of a lock. Their signal is aborted if the owner acquires the lock again. */
    track(lock, release, isAwaited = true) {
        const stopped = new abort_js_1.Abort();
        const result = release(stopped);
        const ended = result.catch(() => { }).finally(() => this.#pending.delete(pending));
        const pending = { names: (0, names_js_1.namesOf)(lock), stopped, ended, isAwaited };
        this.#pending.add(pending);
        return result;
    }
    /** Records an acquire with a uuid that may have been used before. Resolves when it can be sent. */
    beforeAcquire(lock) {
        const names = (0, names_js_1.namesOf)(lock);
        this.#count += 1;
        for (const name of names) {
            this.#acquires.delete(name);
            this.#acquires.set(name, this.#count);
        }
        for (const [name, number] of this.#acquires) {
            if (this.#acquires.size <= REMEMBERED) {
                break;
            }
            this.#acquires.delete(name);
            this.#forgotten = number;
        }
        const earlier = [...this.#pending].filter((pending) => pending.names.some((name) => names.includes(name)));
        earlier.forEach(({ stopped }) => stopped.abort());
        return Promise.all(earlier.map(({ ended }) => ended));
    }
    /** Returns a function that tells whether the owner may have begun to acquire the lock again since now. */
    watch(lock) {
        const count = this.#count;
        return () => (0, names_js_1.namesOf)(lock).some((name) => (this.#acquires.get(name) ?? this.#forgotten) > count);
    }
}
exports.Releases = Releases;
