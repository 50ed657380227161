// Starts nodes for the scripts in this folder. They are killed when the script exits.
"use strict";
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const path = require("node:path");
const { built, fail, freePorts } = require("../../../examples/browser.js");

const started = [];
process.on("exit", () => started.forEach((node) => node.kill("SIGKILL")));

/** Starts a node and waits until it is ready. */
async function start(name, port, httpPort, seeds, settings = {}) {
  const options = ["node", "--leave-at-eof", "--save-on-leave=false", "--log", "error", "--name", name, "--listen", `127.0.0.1:${port}`, "--http", `127.0.0.1:${httpPort}`, "--seeds", seeds];
  const env = Object.fromEntries(Object.entries(process.env).filter(([variable]) => !variable.startsWith("HEADCOUNT_")));
  const node = spawn(path.join(built, "headcount"), options, { stdio: ["pipe", "pipe", "inherit"], env: { ...env, HEADCOUNT_DETECTION_TIME: "6s", ...settings } });
  node.on("error", fail);
  started.push(node);
  const ended = once(node, "exit").then(() => assert.fail("a node did not start; see its output above"));
  await Promise.race([once(node.stdout, "data"), ended]);
  return Object.assign(node, { url: `http://127.0.0.1:${httpPort}` });
}

/** Starts a cluster with these names. */
async function startCluster(names, settings) {
  const ports = await freePorts(2 * names.length);
  const seeds = ports.slice(0, names.length).map((port) => `127.0.0.1:${port}`).join();
  return Promise.all(names.map((name, index) => start(name, ports[index], ports[names.length + index], seeds, settings)));
}

module.exports = { start, startCluster };
