"use strict";
/**
 * Keeps the releases of one client away from its later acquires with the same uuid.
 *
 * Invariant: an acquire is sent only after all earlier releases of its keys and uuid have ended or are cancelled.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Releases = void 0;
const abort_js_1 = require("./abort.js");
const by_name_js_1 = require("./by-name.js");
const names_js_1 = require("./names.js");
/** The number of acquires that are remembered at least. Twice as many bound their memory. */
const REMEMBERED = 10_000;
/** The releases of one client. */
class Releases {
    #pending = new by_name_js_1.ByName();
    /** The number of the last acquire of each name, the oldest first. */
    #acquires = new Map();
    #count = 0;
    /** Acquires up to this number may have had any name. */
    #forgotten = 0;
    /** Waits until all releases have ended. */
    async settled() {
        const awaited = this.#pending.of().filter(({ isAwaited }) => isAwaited);
        if (awaited.length > 0) {
            await Promise.all(awaited.map(({ ended }) => ended));
            await this.settled();
        }
    }
    /** Prevents the planned releases that `settled` does not wait for. */
    stopPlanned() {
        this.#pending.of().filter(({ isAwaited }) => !isAwaited).forEach(({ stopped }) => stopped.abort());
    }
    /** Runs releases of a lock. Their signal is aborted if the owner acquires the lock again. */
    track(lock, release, isAwaited = true) {
        const stopped = new abort_js_1.Abort();
        const result = release(stopped);
        const names = (0, names_js_1.namesOf)(lock);
        const ended = result.catch(() => { }).finally(() => this.#pending.delete(names, pending));
        const pending = { stopped, ended, isAwaited };
        this.#pending.add(names, pending);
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
        // A `Map` is slow to find its first entry after many deletions, so they are forgotten in batches.
        if (this.#acquires.size > 2 * REMEMBERED) {
            for (const [name, number] of [...this.#acquires].slice(0, -REMEMBERED)) {
                this.#acquires.delete(name);
                this.#forgotten = number;
            }
        }
        const earlier = this.#pending.of(names);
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
