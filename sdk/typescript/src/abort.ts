/** Saves work with signals. In Node.js, a signal is costly to make and to abort, and each new listener searches all others. */

/** The calls that wait for one signal. They share one listener. */
class Waiting {
  readonly callbacks = new Set<() => void>();
  readonly listener = (): void => this.callbacks.forEach((callback) => callback());
}

const waiting = new WeakMap<AbortSignal, Waiting>();

/** Calls back when the signal is aborted, and returns a function that cancels this. The callback must not throw. */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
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
export function callLateListeners(signal: AbortSignal): void {
  const late = new EventTarget();
  const remove = signal.removeEventListener.bind(signal);
  signal.addEventListener = late.addEventListener.bind(late);
  signal.removeEventListener = (...args: Parameters<typeof remove>): void => {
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
export class Abort {
  #controller: AbortController | undefined;
  #isAborted = false;
  #reason: unknown;

  /** Like the `aborted` of the signal. */
  get isAborted(): boolean {
    return this.#isAborted;
  }

  /** It is always the same one, and is aborted already if it is first read after the abort. */
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      if (this.#isAborted) {
        this.#controller.abort(this.#reason);
      }
    }
    return this.#controller.signal;
  }

  /** Only the first reason counts. */
  abort(reason?: unknown): void {
    if (!this.#isAborted) {
      this.#isAborted = true;
      this.#reason = reason;
      this.#controller?.abort(reason);
    }
  }

  /** Throws the reason if there was an abort. */
  throwIfAborted(): void {
    if (this.#isAborted) {
      throw this.signal.reason;
    }
  }
}
