// Generates files for the tests: a program for each example in README.md,
// and the types of the HTTP API from docs/openapi.json.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";

const folder = new URL("../test/generated/", import.meta.url);
rmSync(new URL("../build/", import.meta.url), { recursive: true, force: true });
rmSync(folder, { recursive: true, force: true });
mkdirSync(folder);

const pages = [
  ["example-current", "../README.md"],
];
for (const [name, path] of pages) {
  const page = readFileSync(new URL(path, import.meta.url), "utf8");
  [...page.matchAll(/^```ts\n(.*?)^```$/gms)].forEach(([, code], index) => {
    const program = code.replaceAll('"http://127.0.0.1:8080"', 'process.env["EVERLOCK_ENDPOINT"]!');
    writeFileSync(new URL(`${name}-${index + 1}.ts`, folder), program);
  });
}

const schema = await openapiTS(new URL("../../../docs/openapi.json", import.meta.url), {
  defaultNonNullable: false,
  immutable: true,
});
writeFileSync(new URL("schema.ts", folder), astToString(schema));
