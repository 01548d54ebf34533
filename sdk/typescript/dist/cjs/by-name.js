"use strict";
/** Finds calls and locks by the names of `namesOf`, in a time that does not grow with the number of other names. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.ByName = void 0;
/** Entries that each have one or more names. */
class ByName {
    #entries = new Map();
    add(names, entry) {
        for (const name of names) {
            this.#entries.set(name, (this.#entries.get(name) ?? new Set()).add(entry));
        }
    }
    delete(names, entry) {
        for (const name of names) {
            const entries = this.#entries.get(name);
            if (entries?.delete(entry) === true && entries.size === 0) {
                this.#entries.delete(name);
            }
        }
    }
    /** Whether an entry has one of these names. */
    has(names) {
        return names.some((name) => this.#entries.has(name));
    }
    /** The entries that have one of these names, each once. By default, these are all entries. */
    of(names = [...this.#entries.keys()]) {
        return [...new Set(names.flatMap((name) => Array.from(this.#entries.get(name) ?? [])))];
    }
}
exports.ByName = ByName;
