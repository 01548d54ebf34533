/** The SDK of a run. It has the types of this version, and may be that of a release. */

import { pathToFileURL } from "node:url";
import type * as Exports from "../../../sdk/typescript/dist/esm/index.js";

export type { Everlock, Lock, LockOptions } from "../../../sdk/typescript/dist/esm/index.js";
export type Sdk = typeof Exports;

/** Loads the SDK that was built in this directory. */
export async function load(directory: string): Promise<Sdk> {
  return (await import(pathToFileURL(`${directory}/dist/esm/index.js`).href)) as Sdk;
}
