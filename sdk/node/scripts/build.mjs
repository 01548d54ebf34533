// Compiles js/ and the HTTP client's classes to dist/, with the compiler of sdk/typescript.

import { execFileSync, execSync } from "node:child_process";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

process.chdir(fileURLToPath(new URL("..", import.meta.url)));
const tsc = "../typescript/node_modules/typescript/bin/tsc";
if (!existsSync(tsc)) {
  execSync("npm ci --ignore-scripts --include=dev --no-global --no-audit --no-fund", { cwd: "../typescript", stdio: "inherit" });
}
// Deletes the files of older builds.
rmSync("dist", { recursive: true, force: true });
execFileSync(process.execPath, [tsc], { stdio: "inherit" });
// Without their private members, the types also accept the classes of @everlock/client, such as its `FakeEverlock`.
for (const name of ["client", "lock"]) {
  const path = `dist/typescript/src/${name}.d.ts`;
  writeFileSync(path, readFileSync(path, "utf8").replace(/^ *#private;\r?\n/m, ""));
}
