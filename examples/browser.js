// Shared helpers for the scripts that test pages in a headless Chromium.
//
// Chromium is `$CHROMIUM` or found on the PATH. Its driver is pinned in `examples/game/package.json` and installed
// below cargo's target directory.
"use strict";
const assert = require("node:assert/strict");
const { spawn, spawnSync } = require("node:child_process");
const { randomInt } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const path = require("node:path");

/** Cargo's target directory. */
const target = path.resolve(__dirname, "..", process.env.CARGO_TARGET_DIR ?? "target");

function fail(error) {
  console.error(error);
  process.exit(1);
}

function chromium() {
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const folders = (process.env.PATH ?? "").split(path.delimiter);
  const files = folders.flatMap((folder) => names.map((name) => path.join(folder, name)));
  return process.env.CHROMIUM || files.find((file) => fs.existsSync(file)) || fail("Chromium was not found: install it, or set CHROMIUM to its path.");
}

function driver() {
  const scratch = path.join(target, "tmp/browser");
  fs.mkdirSync(scratch, { recursive: true });
  for (const file of ["package.json", "package-lock.json"]) {
    fs.copyFileSync(path.join(__dirname, "game", file), path.join(scratch, file));
  }
  const options = ["--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"];
  const installed = spawnSync("npm", ["install", "--prefix", scratch, ...options], { stdio: "inherit" });
  assert.equal(installed.status, 0, "npm could not install the driver");
  return require(path.join(scratch, "node_modules/playwright-core"));
}

function launch() {
  const flags = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking"];
  return driver().chromium.launch({
    executablePath: chromium(),
    chromiumSandbox: process.getuid?.() !== 0, // the sandbox is unavailable to root
    args: [...flags, "--disable-component-update", "--disable-sync"],
  });
}

/**
 * Returns loopback ports that are currently free. They are below the ephemeral range, so the system does not give one
 * to a connection or to a listener on port 0 before it is used.
 */
async function freePorts(count) {
  const ports = [];
  for (let port = randomInt(10_000, 19_000); ports.length < count; port++) {
    const server = net.createServer().listen(port, "127.0.0.1");
    await once(server, "listening").then(() => ports.push(port), () => {});
    await once(server.close(), "close");
  }
  return ports;
}

/** Starts three servers of an example and waits until they are listening. They exit with this script. */
async function startServers(example) {
  const ports = await freePorts(6);
  const nodes = ports.slice(3).map((port) => `127.0.0.1:${port}`);
  const servers = nodes.map((node, index) => {
    const options = ["--port", ports[index], "--listen", node, "--seeds", nodes.join()];
    const server = spawn(path.join(target, "debug/examples", example), options, { stdio: ["ignore", "pipe", "inherit"] });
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

module.exports = { fail, freePorts, launch, startServers, target };
