// What Next.js and Bun must get right, with a client from another copy of the package.

import { ContendedError, Everlock } from "@everlock/client";

export function probe(everlock) {
  const controller = new AbortController();
  return everlock.withLock({ key: "probe", signal: controller.signal }, async () => {
    controller.abort();
    const error = await everlock.lock({ key: "probe", wait: 0 }).catch((reason) => reason);
    return `copies: ${everlock.constructor === Everlock ? 1 : 2}, busy: ${error instanceof ContendedError}`;
  });
}
