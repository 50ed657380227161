// Bundles that run in another directory than the one in which they were built.
import assert from "node:assert/strict";
import { exec, execFile } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { NODE_OPTIONS } from "../harness/nodes.mjs";
import { HUNG_MS } from "../harness/until.mjs";

/** They are installed only here, because no other test needs them. */
const BUNDLERS = "esbuild@0.28.2 webpack@5.114.6 bun@1.5.0";

const root = fileURLToPath(new URL("../..", import.meta.url));
const directories = [];
after(() => directories.forEach((directory) => fs.rmSync(directory, { recursive: true, maxRetries: 5 })));

function makeDirectory(parent = os.tmpdir()) {
  directories.push(fs.mkdtempSync(path.join(parent, "bundles-")));
  fs.writeFileSync(path.join(directories.at(-1), "package.json"), "{}");
  return directories.at(-1);
}

const link = (target, file) => {
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.symlinkSync(target, file, "junction");
};

/** Installs headcount and these other packages. Returns the directory of headcount. */
function install(project, others = [], { hasBinaries = true } = {}) {
  const installed = path.join(project, "node_modules/headcount");
  for (const part of ["dist", "package.json"])
    fs.cpSync(path.join(root, part), path.join(installed, part), { recursive: true });
  if (hasBinaries) link(path.join(root, "native"), path.join(installed, "native"));
  for (const name of others) link(path.join(root, "node_modules", name), path.join(project, "node_modules", name));
  return installed;
}

const run = async (cwd, program, ...args) =>
  (await promisify(execFile)(program, args, { cwd, timeout: 5 * HUNG_MS, env: { ...process.env, DO_NOT_TRACK: "1" } }))
    .stdout;

const failsWith = (running, pattern) => assert.rejects(running, ({ stderr }) => (assert.match(stderr, pattern), true));

describe("an incomplete installation fails at the start", () => {
  const load = (project, name) => run(project, process.execPath, "-e", `require("${name}")`);

  test("with a bundle's own module object, although the file name is the original one", async () => {
    const check = fs.readFileSync(path.join(root, "dist/bundle-check.js"), "utf8");
    const bundle = `((exports, module, __filename) => { ${check}\n})({}, { exports: {} }, "/built/bundle-check.js")`;
    await failsWith(run(root, process.execPath, "-e", bundle), /Error: headcount cannot be bundled/);
  });

  test("without socket.io-adapter", async () => {
    const project = makeDirectory();
    install(project);
    await failsWith(load(project, "headcount/socket.io"), /Error: .*npm install socket\.io-adapter/);
  });

  test("without the native module, or with that of another system", async () => {
    const project = makeDirectory();
    const native = path.join(install(project, [], { hasBinaries: false }), "native");
    await failsWith(load(project, "headcount"), /Error: .*ship the whole package/);
    fs.mkdirSync(path.join(native, "other-cpu"), { recursive: true });
    await failsWith(load(project, "headcount"), /Error: .*only for other-cpu; install a package/);
    const [platform] = fs.readdirSync(path.join(root, "native"));
    fs.mkdirSync(path.join(native, platform));
    fs.writeFileSync(path.join(native, platform, "headcount.node"), "not a library");
    await failsWith(load(project, "headcount"), /Error: could not load .*; install a package/s);
  });
});

describe("a minified bundle", { skip: !process.env.HEADCOUNT_LONG && "needs HEADCOUNT_LONG=1" }, () => {
  let tools, project, bun;

  before(async () => {
    tools = makeDirectory();
    await promisify(exec)(`npm install --ignore-scripts --prefer-offline --no-audit ${BUNDLERS}`, { cwd: tools });
    const builds = path.join(tools, "node_modules/@oven");
    bun = path.join(builds, fs.readdirSync(builds)[0], "bin/bun");
    // The package's development dependencies are found from here.
    project = makeDirectory(root);
    install(project);
    for (const name of ["game.mjs", "chat.mjs"])
      fs.copyFileSync(new URL(name, import.meta.url), path.join(project, name));
    fs.writeFileSync(path.join(project, "node.mjs"), `import { Node } from "headcount"; console.log(Node);`);
  });

  /** Colyseus and `ws` use these only if they are installed. */
  const OPTIONAL = ["@pm2/io", "@colyseus/auth", "bufferutil", "utf-8-validate"];
  const evaluate = (script) => run(tools, process.execPath, "-e", script);

  /** Each writes `bundle.cjs`, with the manual's options for external packages. */
  const bundlers = {
    webpack(entry, directory, external) {
      const options = { mode: "production", target: "node", entry, externalsType: "commonjs" };
      return evaluate(`require("webpack")({
        ...${JSON.stringify({ ...options, output: { path: directory, filename: "bundle.cjs" } })},
        externals: [${external.map((name) => new RegExp(`^${name}(\\/|$)`))}],
      }, (error, stats) => { if (error || stats.hasErrors()) throw error ?? new Error(stats.toString("errors-only")); })`);
    },
    esbuild(entry, directory, external) {
      const options = { entryPoints: [entry], bundle: true, minify: true, platform: "node", external };
      return evaluate(
        `require("esbuild").buildSync(${JSON.stringify({ ...options, outfile: path.join(directory, "bundle.cjs") })})`,
      );
    },
    bun(entry, directory, external) {
      const flags = ["--target=bun", "--format=cjs", "--minify", ...external.flatMap((name) => ["--external", name])];
      return run(project, bun, "build", entry, ...flags, "--outfile", path.join(directory, "bundle.cjs"));
    },
  };

  for (const [name, bundler] of Object.entries(bundlers)) {
    /** Returns a function that runs the bundle where only headcount and `installed` exist. */
    async function ship(entry, external, installed = []) {
      const shipped = makeDirectory();
      await bundler(path.join(project, entry), shipped, [...OPTIONAL, ...external]);
      install(shipped, installed);
      const command = name === "bun" ? [bun, "--no-install"] : [process.execPath];
      return (...args) => run(shipped, ...command, "bundle.cjs", JSON.stringify(NODE_OPTIONS), ...args);
    }

    test(`of ${name} that contains headcount fails with the remedy`, async () => {
      const start = await ship("node.mjs", []);
      await failsWith(start(), /^error: headcount cannot be bundled/im);
    });

    test(`of ${name} runs Socket.IO`, async () => {
      const start = await ship("chat.mjs", ["headcount"], ["socket.io-adapter"]);
      assert.equal(await start(), "received\n");
    });

    test(`of ${name} runs Colyseus, and durable rooms if Colyseus is external`, async () => {
      const EXPECTED = "failed\nanswered\ntrue 7\n";
      const peers = ["@colyseus/core", "@colyseus/schema"];
      const withColyseus = await ship("game.mjs", ["headcount"], peers);
      assert.equal(await withColyseus(), EXPECTED);
      await failsWith(withColyseus("durable"), /^error: durable rooms cannot run on a bundled Colyseus/im);
      const withoutColyseus = await ship("game.mjs", ["headcount", ...peers], peers);
      assert.equal(await withoutColyseus("durable"), EXPECTED);
    });
  }
});
