// Generates files for the tests: a program for each example in README.md,
// and the types of the HTTP API from docs/openapi.json.
//
// With the argument `node`, it writes the suite for @everlock/node to sdk/node/build/test instead: the tests that
// import test/client.ts, those in sdk/node/test/typed, and the README's examples with that package and its address.

import { copyFileSync, mkdirSync, readFileSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const at = (path) => new URL(path, import.meta.url);

function writeExamples(folder, client) {
  const page = readFileSync(at("../README.md"), "utf8");
  [...page.matchAll(/^```ts\n(.*?)^```$/gms)].forEach(([, code], index) => {
    // The example that starts a proxy is for the HTTP client alone.
    if (client === "@everlock/client" || !code.includes('"serve"')) {
      const program = code.replaceAll('"http://127.0.0.1:8080"', 'process.env["EVERLOCK_ENDPOINT"]!');
      writeFileSync(new URL(`example-current-${index + 1}.ts`, folder), program.replaceAll("@everlock/client", client));
    }
  });
}

async function generateForHttp() {
  const folder = at("../test/generated/");
  rmSync(at("../build/"), { recursive: true, force: true });
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder);
  writeExamples(folder, "@everlock/client");

  const { typesOf } = await import("./openapi/index.js");
  writeFileSync(new URL("schema.ts", folder), await typesOf(at("../../../docs/openapi.json")));
}

function generateForAddon() {
  // The tests find the repository from a folder that is as deep as sdk/typescript/build/test.
  const folder = at("../../node/build/test/");
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(new URL("generated/", folder), { recursive: true });
  writeExamples(new URL("generated/", folder), "@everlock/node");

  const copy = (source, isWanted) => {
    for (const name of readdirSync(source).filter((one) => one.endsWith(".ts") && isWanted(one))) {
      copyFileSync(new URL(name, source), new URL(name, folder));
    }
  };
  const isShared = (name) => readFileSync(at(`../test/${name}`), "utf8").includes('from "./client.js"');
  copy(at("../test/"), (name) => !name.endsWith(".test.ts") || isShared(name));
  copy(at("../../node/test/typed/"), () => true);

  mkdirSync(new URL("node_modules/@everlock/", folder), { recursive: true });
  for (const [name, path] of [["client", ".."], ["node", "../../node"]]) {
    symlinkSync(fileURLToPath(at(path)), new URL(`node_modules/@everlock/${name}`, folder), "junction");
  }
  symlinkSync(fileURLToPath(at("../node_modules/@opentelemetry")), new URL("node_modules/@opentelemetry", folder), "junction");
  const compilerOptions = {
    target: "esnext",
    types: ["node"],
    typeRoots: ["../../../typescript/node_modules/@types"],
    rootDir: ".",
    outDir: ".",
    declaration: false,
  };
  const config = { extends: "../../../typescript/tsconfig.json", compilerOptions, include: ["."], exclude: ["node_modules"] };
  writeFileSync(new URL("tsconfig.json", folder), JSON.stringify(config));
  writeFileSync(new URL("package.json", folder), JSON.stringify({ type: "module" }));
}

await (process.argv[2] === "node" ? generateForAddon() : generateForHttp());
