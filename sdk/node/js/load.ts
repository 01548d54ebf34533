/** Finds the addon for this system. */

import type { Addon } from "./native.js";

/** Loads the addon. */
export function loadAddon(): Addon {
  return require("../../../everlock.node") as Addon;
}
