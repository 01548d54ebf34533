// Next.js bundles this file, pages and routes separately. So they share one client, but each has a copy of its code.

import { Everlock } from "@everlock/client";

export function register() {
  globalThis.everlock = Everlock.fromEnv();
}
