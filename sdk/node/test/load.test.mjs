// How the package finds its addon, and what it says if it can't. testing/docs/packages installs the real archives.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const TARGETS = {
  "x86_64-unknown-linux-gnu": "linux-x64-gnu",
  "x86_64-unknown-linux-musl": "linux-x64-musl",
  "aarch64-unknown-linux-gnu": "linux-arm64-gnu",
  "aarch64-unknown-linux-musl": "linux-arm64-musl",
  "x86_64-apple-darwin": "darwin-x64",
  "aarch64-apple-darwin": "darwin-arm64",
  "x86_64-pc-windows-gnu": "win32-x64",
};
const MAPS = { gnu: "/usr/lib/x86_64-linux-gnu/libc.so.6", musl: "/lib/ld-musl-x86_64.so.1" };

const own = (path) => fileURLToPath(new URL(`../${path}`, import.meta.url));
const node = async (...words) => (await promisify(execFile)(process.execPath, words)).stdout.trim();
const stage = (...words) => node(own("scripts/stage.mjs"), ...words);

/** An application with @everlock/node, but without an addon. */
async function application(t, origin = "files") {
  const root = realpathSync(mkdtempSync(join(tmpdir(), "everlock-load-")));
  t.after(() => rmSync(root, { recursive: true }));
  const path = (name) => join(root, "node_modules/@everlock", name);
  await stage(path("node"), origin);
  return {
    path,
    manifest: (name) => JSON.parse(readFileSync(path(`${name}/package.json`), "utf8")),
    /** Installs the package for this target. Its addon is no library. */
    add: (target) => stage(path(`node-${TARGETS[target]}`), target, own("LICENSE-MIT")),
    /** Takes a lock as if on this system, and returns "locked" or the error. */
    lockOn(system, client = 'Everlock("memory://")') {
      const [platform, arch, libc] = system.split("-");
      const program = `
        const fs = require("node:fs"), read = fs.readFileSync;
        fs.readFileSync = (file, ...rest) => (file === "/proc/self/maps" ? "${MAPS[libc]}" : read(file, ...rest));
        const { Everlock, FakeEverlock } = require("@everlock/node");
        Object.defineProperties(process, { platform: { value: "${platform}" }, arch: { value: "${arch}" } });
        (async () => new ${client}.withLock({ key: "a" }, () => "locked"))().catch(String).then(console.log);`;
      writeFileSync(join(root, "main.cjs"), program);
      return node(join(root, "main.cjs"));
    },
  };
}

function useRealAddon(file) {
  rmSync(file, { force: true });
  symlinkSync(own("everlock.node"), file);
}

describe("the addon", { concurrency: 2 }, () => {
  test("is named if it is missing, and the double needs none", async (t) => {
    const app = await application(t);
    await app.add("x86_64-unknown-linux-gnu");
    const missing = /^ConfigurationError: the addon for linux-x64-musl is missing: install @everlock\/node-linux-x64-musl \d.*@everlock\/client/;
    assert.match(await app.lockOn("linux-x64-musl"), missing);
    assert.equal(await app.lockOn("linux-x64-musl", "FakeEverlock()"), "locked");
  });

  test("must be built for a system without a package", async (t) => {
    const app = await application(t);
    assert.match(await app.lockOn("freebsd-x64"), /^ConfigurationError: .* no addon for freebsd-x64.*scripts\/build.*@everlock\/client/);
    useRealAddon(app.path("node/everlock.node"));
    assert.equal(await app.lockOn("freebsd-x64"), "locked");
  });

  test("is found in a package that is not beside the main one", async (t) => {
    const app = await application(t);
    await stage(app.path("node/node_modules/@everlock/node-darwin-x64"), "x86_64-apple-darwin", own("LICENSE-MIT"));
    useRealAddon(app.path("node/node_modules/@everlock/node-darwin-x64/everlock.node"));
    assert.equal(await app.lockOn("darwin-x64"), "locked");
  });

  test("is refused if it has another version", async (t) => {
    const app = await application(t);
    await app.add("x86_64-apple-darwin");
    writeFileSync(app.path("node-darwin-x64/package.json"), '{ "version": "0.0.1" }');
    assert.match(await app.lockOn("darwin-x64"), /^ConfigurationError: .*@everlock\/node-darwin-x64 0\.0\.1: install the same version/);
  });

  test("has the same name for each target in the loader and in both manifests", async (t) => {
    const app = await application(t, "registry");
    const { version, optionalDependencies } = app.manifest("node");
    const check = async (earlier, [target, system]) => {
      await earlier;
      await app.add(target);
      const { name, os, cpu, libc = [] } = app.manifest(`node-${system}`);
      assert.equal([...os, ...cpu, ...libc].join("-"), system.replace("gnu", "glibc"));
      assert.equal(optionalDependencies[name], version);
      const error = await app.lockOn(system);
      assert.ok(error.startsWith(`ConfigurationError: the addon ${app.path(`node-${system}/everlock.node`)} can't be loaded`), error);
      assert.match(error, /@everlock\/client/);
    };
    await Object.entries(TARGETS).reduce(check, undefined);
  });
});
