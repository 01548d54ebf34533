/**
 * Finds the addon for this system: the one that a clone has built, or else that of the system's package.
 *
 * A bundler can't put an addon into a bundle, so none of them must see it in a `require`.
 */

import { existsSync, globSync, readFileSync } from "node:fs";
import { isAbsolute, join } from "node:path";
import { ConfigurationError } from "../../typescript/src/errors.js";
import type { Addon } from "./native.js";

/** webpack turns this name into the `require` of Node.js. */
// oxlint-disable-next-line no-underscore-dangle
declare const __non_webpack_require__: NodeJS.Require | undefined;

/** scripts/stage.mjs has the same names. */
const SYSTEMS = new Set(["linux-x64-gnu", "linux-x64-musl", "linux-arm64-gnu", "linux-arm64-musl", "darwin-x64", "darwin-arm64", "win32-x64"]);

const ALTERNATIVE = "The HTTP client @everlock/client has the same calls, and needs a proxy but no addon";

const { version } = require("../../../package.json") as { version: string };

/** Bundlers replace `require`, and follow a `createRequire` that they know by its name. */
const requireFrom = Reflect.get(require("node:module"), "createRequire") as (file: string) => NodeJS.Require;

/** In a bundle, `module` is an object of the bundler, and `__dirname` is not the folder of this package. */
const isBundled = typeof Reflect.get(module, "filename") !== "string";

/** Loads the addon, or throws a {@link ConfigurationError} with the remedy. */
export function loadAddon(): Addon {
  const system = thisSystem();
  let file: string | undefined;
  try {
    file = builtAddon() ?? packedAddon(system);
    return requireFrom(file)(file) as Addon;
  } catch (error) {
    throw error instanceof ConfigurationError ? error : new ConfigurationError(`${whyUnloaded(error, file, system)}. ${ALTERNATIVE}`, { cause: error });
  }
}

function thisSystem(): string {
  const system = `${process.platform}-${process.arch}`;
  return process.platform === "linux" ? `${system}-${usesMusl() ? "musl" : "gnu"}` : system;
}

/** Asks the process, since a system can have both libraries. */
function usesMusl(): boolean {
  try {
    return /\/ld-musl-|-musl\/libc\.so/.test(readFileSync("/proc/self/maps", "latin1"));
  } catch {
    // This is only the second choice, since a report can wait for worker threads and for DNS.
    const report = process.report.getReport() as { header: { glibcVersionRuntime?: string } };
    return report.header.glibcVersionRuntime === undefined;
  }
}

function builtAddon(): string | undefined {
  const file = isBundled
    ? resolve("@everlock/node/package.json")?.replace(/package\.json$/, "everlock.node")
    : join(__dirname, "../../../everlock.node");
  return file !== undefined && existsSync(file) ? file : undefined;
}

function packedAddon(system: string): string {
  const name = `@everlock/node-${system}`;
  const manifest = resolve(`${name}/package.json`) ?? usualManifest(system) ?? unlinkedManifest(system);
  if (manifest === undefined) {
    throw new ConfigurationError(`${whyMissing(system, name)}. ${ALTERNATIVE}`);
  }
  const found = versionOf(manifest);
  if (found !== version) {
    throw new ConfigurationError(`@everlock/node ${version} can't use the addon of ${name} ${found}: install the same version of both`);
  }
  return manifest.replace(/package\.json$/, "everlock.node");
}

function versionOf(manifest: string): string {
  return (JSON.parse(readFileSync(manifest, "utf8")) as { version: string }).version;
}

/**
 * Where the system's package usually is. The tools that collect the files of a deployment, as for Next.js and Vercel,
 * find it through these calls of `join`, so each path must be written in place.
 */
function usualManifest(system: string): string | undefined {
  let files: string[] = [];
  if (!isBundled) {
    files = [join(__dirname, `../../../../node-${system}/package.json`), join(__dirname, `../../../../node-${system}/everlock.node`)];
  } else if (typeof __non_webpack_require__ === "function") {
    // After webpack, those tools read only the bundle. There they know `join` only by the `require` of Node.js. In a
    // workspace, npm installs the package above the application.
    files = [
      __non_webpack_require__("path").join(process.cwd(), `node_modules/@everlock/node-${system}/package.json`),
      __non_webpack_require__("path").join(process.cwd(), `node_modules/@everlock/node-${system}/everlock.node`),
      __non_webpack_require__("path").join(process.cwd(), `../node_modules/@everlock/node-${system}/package.json`),
      __non_webpack_require__("path").join(process.cwd(), `../node_modules/@everlock/node-${system}/everlock.node`),
      __non_webpack_require__("path").join(process.cwd(), `../../node_modules/@everlock/node-${system}/package.json`),
      __non_webpack_require__("path").join(process.cwd(), `../../node_modules/@everlock/node-${system}/everlock.node`),
    ];
  }
  return files.find((file) => file.endsWith("package.json") && existsSync(file));
}

/** Turbopack collects a package of pnpm without the links to it. A workspace may have several versions. */
function unlinkedManifest(system: string): string | undefined {
  const pattern = `.pnpm/@everlock+node-${system}@*/node_modules/@everlock/node-${system}/package.json`;
  const folders = origins().flatMap((origin) => requireFrom(origin).resolve.paths("@everlock/node") ?? []);
  return folders.flatMap((cwd) => globSync(pattern, { cwd }).map((path) => `${cwd}/${path}`)).find((manifest) => versionOf(manifest) === version);
}

/** A bundle looks for packages as its application does. */
function origins(): string[] {
  return isBundled ? [...process.argv.slice(1, 2).filter((file) => isAbsolute(file)), `${process.cwd()}/`] : [__filename];
}

function resolve(request: string): string | undefined {
  for (const origin of origins()) {
    try {
      return requireFrom(origin).resolve(request);
    } catch {
      continue;
    }
  }
  return undefined;
}

function whyUnloaded(error: unknown, file: string | undefined, system: string): string {
  const { code, message, resource } = error as { code?: string; message: string; resource?: string };
  if (code === "ERR_DLOPEN_DISABLED") {
    return "this process may not load addons: with --permission, also give Node.js --allow-addons, and remove --no-addons";
  }
  if (code === "ERR_ACCESS_DENIED") {
    return `this process may not read ${resource} to load the addon: give Node.js --allow-fs-read with the folder node_modules`;
  }
  return (
    `the addon ${file ?? "of @everlock/node"} can't be loaded on ${system} (${String(message).split("\n")[0]}): ` +
    `install @everlock/node-${system} on this system, or run sdk/node/scripts/build in a clone`
  );
}

function whyMissing(system: string, name: string): string {
  if (!SYSTEMS.has(system)) {
    return `@everlock/node has no addon for ${system}, so there is no package ${name}: build one with sdk/node/scripts/build in a clone`;
  }
  if (isBundled) {
    return (
      `@everlock/node is in a bundle, and can't find its addon ${name}: install version ${version} of that package where the bundle runs, ` +
      'or keep @everlock/node out of the bundle. In Next.js, set serverExternalPackages: ["@everlock/node"]'
    );
  }
  return (
    `the addon for ${system} is missing: install ${name} ${version} beside @everlock/node. ` +
    "It is also missing after --omit=optional, or if node_modules is from another system. In a clone, run sdk/node/scripts/build"
  );
}
