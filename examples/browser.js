// Shared helpers for the scripts that test pages in a headless Chromium.
//
// Chromium is `$CHROMIUM` or found on the PATH. Its driver is pinned in `examples/game/package.json` and installed
// below cargo's target directory.
"use strict";
const assert = require("node:assert/strict");
const { spawn, spawnSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const path = require("node:path");

const polling = import("../runtime/node/test/harness/until.mjs");

/** Cargo's target directory. */
const target = path.resolve(__dirname, "..", process.env.CARGO_TARGET_DIR ?? "target");
/** The programs of `cargo build`, or of the profile that `./test` has built. */
const built = path.join(target, process.env.TEST_PROFILE ?? "debug");

function fail(error) {
  console.error(error);
  process.exit(1);
}

/** Fails the script if it still runs after ten minutes. */
function startWatchdog() {
  setTimeout(() => fail(new Error("the script has not finished after ten minutes")), 600_000).unref();
}

function chromium() {
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const folders = (process.env.PATH ?? "").split(path.delimiter);
  const files = folders.flatMap((folder) => names.map((name) => path.join(folder, name)));
  return process.env.CHROMIUM || files.find((file) => fs.existsSync(file)) || fail("Chromium was not found: install it, or set CHROMIUM to its path.");
}

function driver() {
  // Each script has its own copy, because concurrent installations into one directory corrupt it.
  const scratch = path.join(target, "tmp/browser", path.basename(path.dirname(process.argv[1])));
  fs.mkdirSync(scratch, { recursive: true });
  for (const file of ["package.json", "package-lock.json"]) {
    fs.copyFileSync(path.join(__dirname, "game", file), path.join(scratch, file));
  }
  const options = ["--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"];
  const installed = spawnSync("npm", ["install", "--prefix", scratch, ...options], { stdio: "inherit" });
  assert.equal(installed.status, 0, "npm could not install the driver");
  return require(path.join(scratch, "node_modules/playwright-core"));
}

async function launch() {
  const flags = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking"];
  const browser = await driver().chromium.launch({
    executablePath: chromium(),
    chromiumSandbox: process.getuid?.() !== 0, // the sandbox is unavailable to root
    args: [...flags, "--disable-component-update", "--disable-sync"],
  });
  // A loaded machine can exceed the driver's default of 30 seconds. `browser.newPage` also calls this method.
  const newContext = browser.newContext.bind(browser);
  browser.newContext = async (options) => {
    const context = await newContext(options);
    context.setDefaultTimeout((await polling).HUNG_MS);
    return context;
  };
  return browser;
}

/** Returns loopback ports that are reserved until this script exits. */
async function freePorts(count) {
  return (await import("../runtime/node/test/harness/ports.mjs")).freePorts(count);
}

/** Polls a condition until it holds. `what` describes it in a failure, and may be a function. */
async function until(what, holds) {
  await (await polling).until(holds).catch((cause) => {
    throw new Error(`failed waiting until ${typeof what === "function" ? what() : what}`, { cause });
  });
}

/** Starts three servers of an example and waits until they are listening. They exit with this script. */
async function startServers(example) {
  const ports = await freePorts(6);
  const nodes = ports.slice(3).map((port) => `127.0.0.1:${port}`);
  const servers = nodes.map((node, index) => {
    const options = ["--port", ports[index], "--listen", node, "--seeds", nodes.join()];
    const server = spawn(path.join(built, "examples", example), options, { stdio: ["ignore", "pipe", "inherit"] });
    server.on("error", fail);
    process.on("exit", () => server.kill("SIGKILL"));
    return Object.assign(server, { title: `${example}-${ports[index]}`, url: `http://127.0.0.1:${ports[index]}` });
  });
  for (const server of servers) {
    const ended = once(server, "exit").then(() => assert.fail("a server did not start; see its output above"));
    await Promise.race([once(server.stdout, "data"), ended]);
  }
  return servers;
}

module.exports = { built, fail, freePorts, launch, startServers, startWatchdog, target, until };
