// Fills a folder with a package, for scripts/release to pack.
//
//   node stage.mjs FOLDER files          @everlock/node, for an install from files
//   node stage.mjs FOLDER registry       the same, for a registry that has the packages of all systems
//   node stage.mjs FOLDER TARGET ADDON   the package with the addon for this target of Rust

import { cpSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

// js/load.ts has the same names.
const SYSTEMS = {
  "x86_64-unknown-linux-gnu": "linux-x64-gnu",
  "x86_64-unknown-linux-musl": "linux-x64-musl",
  "aarch64-unknown-linux-gnu": "linux-arm64-gnu",
  "aarch64-unknown-linux-musl": "linux-arm64-musl",
  "x86_64-apple-darwin": "darwin-x64",
  "aarch64-apple-darwin": "darwin-arm64",
  "x86_64-pc-windows-gnu": "win32-x64",
};

const [folder, target, addon] = process.argv.slice(2);
const source = fileURLToPath(new URL("..", import.meta.url));
const main = JSON.parse(readFileSync(join(source, "package.json"), "utf8"));

function copy(...names) {
  for (const name of names) {
    cpSync(join(source, name), join(folder, name), { recursive: true });
  }
}

function stageMain() {
  copy("dist", ...readdirSync(source).filter((name) => name.endsWith(".md")));
  const addons = (value) => Object.fromEntries(Object.values(SYSTEMS).map((system) => [`${main.name}-${system}`, value]));
  if (target === "registry") {
    return { ...main, optionalDependencies: addons(main.version) };
  }
  // npm installs optional dependencies from the registry, where their names may be someone else's, and `npm ci` fails
  // if one is not there. It installs no optional peer by itself.
  return { ...main, peerDependencies: addons(main.version), peerDependenciesMeta: addons({ optional: true }) };
}

function stageAddon(system) {
  const [os, cpu, libc] = system.split("-");
  cpSync(addon, join(folder, "everlock.node"), { dereference: true });
  return {
    name: `${main.name}-${system}`,
    version: main.version,
    description: `The addon of ${main.name} for ${target}.`,
    license: main.license,
    engines: main.engines,
    os: [os],
    cpu: [cpu],
    libc: libc && [libc === "gnu" ? "glibc" : libc],
    // Yarn keeps other packages in archives, from which no addon can be loaded.
    preferUnplugged: true,
  };
}

copy("LICENSE-APACHE", "LICENSE-MIT");
const manifest = addon === undefined ? stageMain() : stageAddon(SYSTEMS[target]);
writeFileSync(join(folder, "package.json"), `${JSON.stringify(manifest, undefined, 2)}\n`);
