// Builds the npm package for this platform, below cargo's target directory.
import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";

import { copy, manifest, npm, remove, root, run, tarball, target } from "./tools.mjs";

const USAGE = `Builds the npm package headcount for this platform. It needs a Rust toolchain, Node and npm.

  runtime/node/build              the release build, for servers
  runtime/node/build --full-lto   the same, with link-time optimisation; it takes much longer
  runtime/node/build --debug      a build that is ready sooner and runs slower
  runtime/node/build --test       the package of the binaries that ./test --full has built
  runtime/node/build --for-git    the release build, copied to the top of the repository; npm runs this for a git URL`;

const PACKAGES = ["-p", "headcount", "-p", "headcount-node"];
const RELEASE = { directory: "npm-release", flags: ["--profile", "npm-release", ...PACKAGES] };

/** The cargo build for each command-line argument. */
const BUILDS = new Map([
  [undefined, RELEASE],
  ["--for-git", RELEASE],
  ["--full-lto", { directory: "release", flags: ["--release", ...PACKAGES] }],
  ["--debug", { directory: "debug", flags: PACKAGES }],
  // ./test --full compiles the Rust tests meanwhile, so cargo would wait for its lock.
  ["--test", { directory: "full" }],
]);

/** The file names that cargo gives the native module. */
const MODULES = { darwin: "libheadcount_node.dylib", win32: "headcount_node.dll" };

const source = path.join(root, "runtime/node");
const staging = path.join(target, "npm/package");

function main([mode, ...others]) {
  if (others.length > 0 || !BUILDS.has(mode)) {
    console.error(USAGE);
    process.exit(2);
  }
  const { directory, flags } = BUILDS.get(mode);
  if (flags) run(root, "cargo", ["build", "--locked", ...flags]);
  stageSources();
  stageManual();
  // The compiler's binary is an optional dependency.
  npm(staging, "install --include=dev --include=optional --ignore-scripts");
  npm(staging, "run build");
  stageBinaries(directory);
  if (mode === "--for-git") {
    const built = ["bin", "dist", "native"];
    remove(root, built);
    copy(staging, built, root);
  } else if (mode === "--test") {
    // `npm pack` takes half a minute to compress the debug binaries, and npm accepts a plain archive.
    const files = ["package.json", ...manifest.files].map((name) => `package/${name}`).join(" ");
    run(path.dirname(staging), `tar -cf ${path.basename(tarball)} ${files}`, [], { shell: true });
  } else {
    npm(staging, "pack --pack-destination .. --silent");
    console.log(`the package is ${tarball}`);
  }
}

function stageSources() {
  const sources = ["bench", "bin", "lib", "test", "package-lock.json", "tsconfig.json", "eslint.config.mjs"];
  fs.mkdirSync(staging, { recursive: true });
  remove(staging, [...sources, "dist", "docs", "native", "other"]);
  const parent = path.dirname(staging);
  remove(parent, fs.readdirSync(parent).filter((name) => name.endsWith(".tgz")));
  copy(source, sources, staging);
  // The frozen programs and the readers of stored data run with the package's own tests.
  fs.cpSync(path.join(root, "runtime/tests/released/npm"), path.join(staging, "test/released"), { recursive: true });
  copy(root, ["runtime/tests/stored"], path.join(staging, "test"));
  copy(root, ["LICENSE-APACHE", "LICENSE-MIT"], staging);
  const { scripts, devDependencies, overrides } = JSON.parse(fs.readFileSync(path.join(source, "package.json"), "utf8"));
  fs.writeFileSync(path.join(staging, "package.json"), JSON.stringify({ ...manifest, scripts, devDependencies, overrides }, null, 2));
  // Other scripts of this repository, for the linter. The tarball leaves them out.
  copy(root, ["examples/node", "runtime/src/server/http/dashboard"], path.join(staging, "other"));
  copy(source, ["build.mjs", "tools.mjs"], path.join(staging, "other/node"));
  copy(root, ["docs/theme"], path.join(staging, "other/node"));
}

/** The package contains the manual, and its README is the Node.js guide. */
function stageManual() {
  copy(root, ["docs"], staging);
  remove(staging, ["docs/theme"]);
  const guide = "docs/guides/nodejs/nodejs.md";
  const page = fs.readFileSync(path.join(root, guide), "utf8");
  // Relative links start at the top of the package instead of the page's directory.
  const readme = page.replace(/]\((?!#|[a-z]+:)([^)\s]+)\)/g, (_, link) => `](${path.posix.join(guide, "..", link)})`);
  fs.writeFileSync(path.join(staging, "README.md"), readme);
}

function stageBinaries(directory) {
  const { CLI_FILE_NAME, platform } = createRequire(import.meta.url)(path.join(staging, "dist/platform.js"));
  const native = path.join(staging, "native", platform());
  const built = path.join(target, directory);
  copy(built, [CLI_FILE_NAME], native);
  fs.copyFileSync(path.join(built, MODULES[process.platform] ?? "libheadcount_node.so"), path.join(native, "headcount.node"));
}

main(process.argv.slice(2));
