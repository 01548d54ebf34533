"use strict";
/** Saves work with signals. In Node.js, a signal is costly to make and to abort, and each new listener searches all others. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Abort = void 0;
exports.onAbort = onAbort;
exports.callLateListeners = callLateListeners;
/** The calls that wait for one signal. They share one listener. */
class Waiting {
    callbacks = new Set();
    listener = () => this.callbacks.forEach((callback) => callback());
}
const waiting = new WeakMap();
/** Calls back when the signal is aborted, and returns a function that cancels this. The callback must not throw. */
function onAbort(signal, callback) {
    const calls = waiting.get(signal) ?? new Waiting();
    const { callbacks, listener } = calls;
    if (callbacks.size === 0) {
        signal.addEventListener("abort", listener);
        waiting.set(signal, calls);
    }
    callbacks.add(callback);
    return () => {
        if (callbacks.delete(callback) && callbacks.size === 0) {
            signal.removeEventListener("abort", listener);
        }
    };
}
/** Calls the listeners that an aborted signal gets before the present code yields. Otherwise they would never run. */
function callLateListeners(signal) {
    const late = new EventTarget();
    const remove = signal.removeEventListener.bind(signal);
    signal.addEventListener = late.addEventListener.bind(late);
    signal.removeEventListener = (...args) => {
        late.removeEventListener(...args);
        remove(...args);
    };
    void Promise.resolve().then(() => {
        Reflect.deleteProperty(signal, "addEventListener");
        Reflect.deleteProperty(signal, "removeEventListener");
        return late.dispatchEvent(Object.defineProperty(new Event("abort"), "target", { value: signal }));
    });
}
/** Like an `AbortController`, whose signal is made when it is first read. Most locks end before that. */
class Abort {
    #controller;
    #isAborted = false;
    #reason;
    /** Like the `aborted` of the signal. */
    get isAborted() {
        return this.#isAborted;
    }
    /** It is always the same one, and is aborted already if it is first read after the abort. */
    get signal() {
        if (this.#controller === undefined) {
            this.#controller = new AbortController();
            if (this.#isAborted) {
                this.#controller.abort(this.#reason);
            }
        }
        return this.#controller.signal;
    }
    /** Only the first reason counts. */
    abort(reason) {
        if (!this.#isAborted) {
            this.#isAborted = true;
            this.#reason = reason;
            this.#controller?.abort(reason);
        }
    }
    /** Throws the reason if there was an abort. */
    throwIfAborted() {
        if (this.#isAborted) {
            throw this.signal.reason;
        }
    }
}
exports.Abort = Abort;
