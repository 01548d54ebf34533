// Builds the package twice: dist/esm for `import`, and dist/cjs for `require`.
// Node.js could require the first one, but loaders such as that of Jest can't by default.
// Commit the result. npm 12 and pnpm run no script when they install from a clone or from git.

import { execFileSync, execSync } from "node:child_process";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

process.chdir(fileURLToPath(new URL("..", import.meta.url)));
const tsc = "node_modules/typescript/bin/tsc";
if (!existsSync(tsc)) {
  execSync("npm ci --ignore-scripts --include=dev --no-global --no-audit --no-fund", { stdio: "inherit" });
}
// Deletes the files of older builds.
rmSync("dist", { recursive: true, force: true });
const commonjs = ["--noCheck", "--module", "commonjs", "--verbatimModuleSyntax", "false"];
for (const [folder, type, flags] of [["esm", "module", []], ["cjs", "commonjs", commonjs]]) {
  execFileSync(process.execPath, [tsc, "--outDir", `dist/${folder}`, ...flags], { stdio: "inherit" });
  writeFileSync(`dist/${folder}/package.json`, JSON.stringify({ type, sideEffects: false }));
}
