// Installs the packed archive in an empty project.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../../", import.meta.url));
const project = mkdtempSync(join(tmpdir(), "everlock-package-"));

const run = (command: string, ...args: string[]): string => execFileSync(command, args, { cwd: project, encoding: "utf8" });

before(() => {
  writeFileSync(join(project, "package.json"), "{}");
  const packed = run("npm", "pack", "--silent", "--ignore-scripts", root).trim();
  run("npm", "install", "--silent", "--offline", "--no-audit", "--no-fund", `./${packed}`);
});
after(() => {
  rmSync(project, { recursive: true, force: true });
});

const USE = "console.log(new Everlock({ endpoint: 'http://127.0.0.1' }) instanceof Everlock)";

test("the package can be imported and required", () => {
  const modules = {
    "import.mjs": `import { Everlock } from "@everlock/client"; ${USE}`,
    "require.cjs": `const { Everlock } = require("@everlock/client"); ${USE}`,
  };
  for (const [name, program] of Object.entries(modules)) {
    writeFileSync(join(project, name), program);
    assert.equal(run(process.execPath, name), "true\n", name);
  }
});

test("the types are valid in a CommonJS program", () => {
  writeFileSync(join(project, "program.ts"), `import { Everlock } from "@everlock/client"; ${USE}`);
  const tsc = join(root, "node_modules/typescript/bin/tsc");
  const settings = "--strict --target es2022 --lib es2022,dom --module commonjs";
  run(process.execPath, tsc, ...settings.split(" "), "--skipDefaultLibCheck", "program.ts");
  assert.equal(run(process.execPath, "program.js"), "true\n");
});

test("the manifest for git URLs describes the same package", () => {
  const own = readFileSync(join(root, "package.json"), "utf8").replaceAll("./dist/", "./sdk/typescript/dist/");
  const forGit = readFileSync(join(root, "../../package.json"), "utf8");
  const [expected, found] = [own, forGit].map((text) => JSON.parse(text) as Record<string, unknown>);
  for (const field of ["name", "version", "license", "engines", "main", "types", "exports", "dependencies"]) {
    assert.deepEqual(found?.[field], expected?.[field], field);
  }
});
