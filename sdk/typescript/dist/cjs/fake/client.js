"use strict";
/** The test double: the class that the tests of a program construct and control. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.FakeEverlock = void 0;
const brand_js_1 = require("../brand.js");
const client_js_1 = require("../client.js");
const names_js_1 = require("../names.js");
const prefix_js_1 = require("../prefix.js");
const service_js_1 = require("../service.js");
const service_js_2 = require("./service.js");
const table_js_1 = require("./table.js");
/**
 * An {@link Everlock} for unit tests. Its locks are in its own memory, so they exclude no other client. It opens no
 * socket, and works with fake timers.
 *
 * @example
 * ```ts
 * const everlock = new FakeEverlock();
 * everlock.setBusy("report");
 * await assert.rejects(everlock.lock({ key: "report", wait: 0 }), ContendedError);
 * ```
 */
class FakeEverlock extends client_js_1.Everlock {
    static { (0, brand_js_1.brand)(this, "FakeEverlock"); }
    #table;
    /** Of the options, only `prefix`, `processNote`, `onEvent`, `onWarning` and `onReleaseFailure` have an effect. */
    constructor(options = {}) {
        const table = new table_js_1.Table();
        const own = { ...options, endpoint: "", [service_js_1.SERVICE]: (0, service_js_2.serviceOf)(table, (0, prefix_js_1.prefixOf)(options)) };
        super(own);
        this.#table = table;
    }
    /** Like the constructor: it reads no variable. So this class can replace `Everlock` in a mocked module. */
    static fromEnv(options = {}) {
        return new this(options);
    }
    /** Makes requests for this key wait, and then reject with a `ContendedError`. Present holders keep their lock. */
    setBusy(key, isBusy = true) {
        (0, names_js_1.checkNames)({ key });
        this.#table.busy[isBusy ? "add" : "delete"](String(key));
        this.#table.wake();
    }
    /** Makes all requests reject at once with an `UnavailableError`. Present holders keep their lock: see `lose`. */
    setUnavailable(isUnavailable = true) {
        this.#table.isUnavailable = isUnavailable;
        this.#table.wake();
    }
    /** Aborts the signal of each holder of this key, and frees it, also of a minimum hold. Returns whether it was held. */
    lose(key) {
        (0, names_js_1.checkNames)({ key });
        const holders = this.#table.holders(key);
        const together = this.#table.holders().filter(({ lost }) => holders.some((holder) => holder.lost === lost));
        together.forEach((holder) => this.#table.lose(holder, "the test has ended it"));
        return holders.length > 0;
    }
}
exports.FakeEverlock = FakeEverlock;
