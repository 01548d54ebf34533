// The code and the tables of the manual's pages, and the libraries that they need. Importing this file installs those.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, readdirSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { folder, run } from "../servers.mjs";

const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
const changed = (relative) => statSync(path(relative), { throwIfNoEntry: false })?.mtimeMs ?? 0;

// npm writes the first file last when it installs.
if (changed("node_modules/.package-lock.json") < changed("package-lock.json")) {
  execFileSync("npm", ["ci", "--prefer-offline", "--ignore-scripts", "--include=dev", "--no-audit", "--no-fund"], { cwd: path(".") });
}

/** Loads a package of this folder. */
export const load = createRequire(import.meta.url);

/** The exports of `@everlock/node`. */
export const addon = load("../..");

/** The text of a guide. */
export function guide(name) {
  return readFileSync(path(`../../../../docs/guides/${name}.md`), "utf8");
}

/** The text under a heading of the second level. */
export function sectionOf(page, heading) {
  return page.split(`\n## ${heading}\n`)[1].split("\n## ")[0];
}

/** The rows of the first table in a section, without backticks. */
export function rowsOf(page, heading) {
  const table = new RegExp(`^#+ ${heading}$.*?^\\|[-|]+\\n(.*?)\\n$`, "ms").exec(page)?.[1] ?? "";
  return table.split("\n").map((row) => row.slice(2, -2).replaceAll("`", ""));
}

/** A folder for modules that import the packages by their names. */
function project() {
  const root = folder();
  const packages = Object.keys(load("./package.json").devDependencies).map((name) => [name, `node_modules/${name}`]);
  for (const [name, target] of [...packages, ["@everlock/node", "../.."]]) {
    const link = join(root, "node_modules", name);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(path(target), link);
  }
  writeFileSync(join(root, "package.json"), '{ "type": "module" }');
  return root;
}

/**
 * Checks the types of the `ts` blocks of a page, and compiles them. The first line of each block names its file.
 * Returns a function that writes the modules to a new folder, with some texts replaced, and returns that folder.
 */
export async function compile(page, otherFiles = {}) {
  const root = project();
  const blocks = [...page.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code]) => [/^\/\/ (\S+\.ts)\n/.exec(code)[1], code]);
  for (const [name, code] of [...blocks, ...Object.entries(otherFiles)]) {
    writeFileSync(join(root, name), code);
  }
  const compilerOptions = {
    strict: true,
    target: "es2022",
    lib: ["es2023"],
    module: "nodenext",
    verbatimModuleSyntax: true,
    noUnusedLocals: true,
    // NestJS needs these two.
    experimentalDecorators: true,
    emitDecoratorMetadata: true,
    skipLibCheck: true,
    types: ["node"],
    typeRoots: [path("node_modules/@types")],
    // The exports of this package lack its types.
    paths: { redlock: [path("node_modules/redlock/dist/index.d.ts")] },
  };
  writeFileSync(join(root, "tsconfig.json"), JSON.stringify({ compilerOptions }));
  await run(process.execPath, path("../../../typescript/node_modules/typescript/bin/tsc"), "-p", root)
    .catch((error) => assert.fail(error.stdout || error));

  const modules = readdirSync(root).filter((name) => name.endsWith(".js")).map((name) => [name, readFileSync(join(root, name), "utf8")]);
  return (replacements = {}) => {
    const copy = project();
    for (const text of Object.keys(replacements)) {
      assert.ok(modules.some(([, code]) => code.includes(text)), `the page lacks ${text}`);
    }
    for (const [name, code] of modules) {
      writeFileSync(join(copy, name), Object.entries(replacements).reduce((result, [from, to]) => result.replaceAll(from, to), code));
    }
    return copy;
  };
}
