/** Observes the requests of one SDK client, and changes none. */

import type { History } from "./history.js";

/** The fields of a request that the history needs. */
interface Request {
  key: string;
  uuid: string;
}

export class Requests {
  readonly #history: History;
  /** When the last successful extension was sent, by key and owner. */
  readonly #renewed = new Map<string, number>();

  constructor(history: History) {
    this.#history = history;
  }

  /** When the last successful extension of this lock was sent, or 0. */
  renewed(key: string, owner: string): number {
    return this.#renewed.get(`${key} ${owner}`) ?? 0;
  }

  readonly fetch = async (url: string, init: RequestInit): Promise<Response> => {
    const request = JSON.parse(init.body as string) as Request;
    const path = new URL(url).pathname;
    const owner = request.uuid.slice(request.uuid.indexOf("#") + 1);
    const sent = this.#history.now();
    let [response, proxy]: [{ status: number; body: unknown; dur: number } | null, number] = [null, 0];
    try {
      const received = await fetch(url, init);
      const body = await received.text();
      response = { status: received.status, body: JSON.parse(body), dur: 0 };
      proxy = Number(received.headers.get("x-proxy"));
      return new Response(body, received);
    } finally {
      const ended = this.#history.now();
      this.#history.record({ event: "call", owner, proxy, path, what: "SDK", request, response, sent, ended });
      if (path === "/lock/extend" && response?.status === 200) {
        this.#renewed.set(`${request.key} ${owner}`, sent);
      }
    }
  };
}
