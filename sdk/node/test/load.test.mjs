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
    root,
    path,
    manifest: (name) => JSON.parse(readFileSync(path(`${name}/package.json`), "utf8")),
    /** Installs the package for this target. Its addon is no library. */
    add: (target) => stage(path(`node-${TARGETS[target]}`), target, own("LICENSE-MIT")),
    /** Takes a lock as if on this system, and returns "locked" or the error. */
    lockOn(system, client = 'Everlock("memory://")', ...flags) {
      const [platform, arch, libc] = system.split("-");
      const program = `
        const fs = require("node:fs"), read = fs.readFileSync;
        fs.readFileSync = (file, ...rest) => (file === "/proc/self/maps" ? "${MAPS[libc]}" : read(file, ...rest));
        const { Everlock, FakeEverlock } = require("@everlock/node");
        Object.defineProperties(process, { platform: { value: "${platform}" }, arch: { value: "${arch}" } });
        (async () => new ${client}.withLock({ key: "a" }, () => "locked"))().catch(String).then(console.log);`;
      writeFileSync(join(root, "main.cjs"), program);
      return node(...flags, join(root, "main.cjs"));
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

  test("is found in the store of pnpm without a link, if it has the right version", async (t) => {
    const app = await application(t);
    const [other, right] = ["0.0.1", "file+addon.tgz"].map((version) => app.path(`../.pnpm/@everlock+node-darwin-x64@${version}/node_modules/@everlock/node-darwin-x64`));
    await Promise.all([other, right].map((path) => stage(path, "x86_64-apple-darwin", own("LICENSE-MIT"))));
    writeFileSync(join(other, "package.json"), '{ "version": "0.0.1" }');
    useRealAddon(join(right, "everlock.node"));
    assert.equal(await app.lockOn("darwin-x64"), "locked");
  });

  test("names the permission that it lacks", async (t) => {
    const app = await application(t);
    await stage(app.path("node-darwin-x64"), "x86_64-apple-darwin", own("everlock.node"));
    const lockWith = (...flags) => app.lockOn("darwin-x64", undefined, ...flags);
    const [all, main] = [join(app.root, "node_modules"), `${app.path("node")}/`].map((folder) => `--allow-fs-read=${folder}`);
    assert.match(await lockWith("--permission", all), /^ConfigurationError: this process may not load addons: .*--allow-addons/);
    assert.match(await lockWith("--no-addons"), /^ConfigurationError: .*remove --no-addons/);
    assert.match(await lockWith("--permission", "--allow-addons", main), /^ConfigurationError: this process may not read .*--allow-fs-read with the folder node_modules/);
    assert.equal(await lockWith("--permission", "--allow-addons", all), "locked");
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
