"use strict";
/**
 * Limits the time for which releases in the background keep a process alive.
 *
 * A timer can let a process end, but a request in progress can't. So these requests are sent in spells. All of them
 * end with their spell, and the next one begins after a pause, in which a process without other work ends.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Spells = void 0;
const clock_js_1 = require("./clock.js");
/** The length of a spell, in request timeouts. After one proxy has not answered, the next one gets a request. */
const TIMEOUTS = 2;
/** With a short timeout, a spell still covers the delays between the releases of an undo. In milliseconds. */
const SHORTEST_SPELL = 3_000;
/** The time between two spells, in milliseconds. */
const PAUSE = 1_000;
/** A request needs this many milliseconds of a spell, or half of its timeout. Otherwise it waits for the next one. */
const SHORTEST_REQUEST = 1_000;
/** The spells of one client. */
class Spells {
    /** The length of a spell, in milliseconds. */
    lengthMs;
    #timeoutMs;
    /** The end of the last spell on the monotonic clock. */
    #end = -Infinity;
    constructor(timeoutMs) {
        this.lengthMs = Math.max(TIMEOUTS * timeoutMs, SHORTEST_SPELL);
        this.#timeoutMs = timeoutMs;
    }
    /** Begins a spell now, or prolongs the present one. */
    begin() {
        this.#end = performance.now() + this.lengthMs;
    }
    /** Waits until a request may be sent, without keeping the process alive. Returns its timeout in milliseconds. */
    async turn(signal) {
        if (performance.now() >= this.#end + PAUSE) {
            this.begin();
        }
        const left = Math.floor(this.#end - performance.now());
        if (left >= Math.min(this.#timeoutMs / 2, SHORTEST_REQUEST)) {
            return Math.min(left, this.#timeoutMs);
        }
        // Another call may begin a spell meanwhile.
        await (0, clock_js_1.sleep)(Math.min(left + PAUSE, PAUSE / 4), signal, false);
        return this.turn(signal);
    }
}
exports.Spells = Spells;
