// Lifecycle of nodes in processes, worker threads and copies of the package.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";

import { NODE_OPTIONS, startNode, waitUntilAlone } from "../harness/nodes.mjs";
import { freePorts, isListening } from "../harness/ports.mjs";
import { exited, until } from "../harness/processes.mjs";

const require = createRequire(import.meta.url);
const packageRoot = path.join(path.dirname(fileURLToPath(import.meta.url)), "../..");
const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
let node;
before(async () => {
  node = await startNode({ name: "main" });
});
after(() => {
  node.kill();
  fs.rmSync(directory, { recursive: true });
});

test("processes with the same options form a cluster, and a replacement starts alongside them", async (context) => {
  const script = `
    const { Node } = require("headcount");
    const range = process.argv[1];
    Node.start({ name: "game", listen: range, seeds: [range], detectionTime: "${NODE_OPTIONS.detectionTime}" }).then(async (node) => {
      process.stdin.once("data", () => node.leave());
      await node.ready();
      const print = () => console.log(node.members().filter(({ state }) => state === "up").map(({ name }) => name).sort().join());
      node.on("member", print);
      print();
    });`;
  const [first] = await freePorts(4);
  const start = () => {
    const child = spawn(process.execPath, ["-e", script, `127.0.0.1:${first}-${first + 3}`], {
      cwd: packageRoot,
      stdio: ["pipe", "pipe", "inherit"],
    });
    context.after(() => child.kill("SIGKILL"));
    child.lines = "";
    child.stdout.on("data", (data) => (child.lines += data));
    return child;
  };
  const waitForMembers = (child, ...ports) =>
    until(() => child.lines.trim().split("\n").at(-1) === ports.map((port) => `game:${first + port}`).join());
  const workers = [start(), start(), start()];
  for (const child of workers) await waitForMembers(child, 0, 1, 2);
  const successor = start();
  await waitForMembers(successor, 0, 1, 2, 3);
  for (const child of workers) {
    child.stdin.end("leave");
    assert.deepEqual(await exited(child), [0, null]);
  }
  await waitForMembers(successor, 3);
  successor.stdin.end("leave");
  assert.deepEqual(await exited(successor), [0, null]);
});

test("a worker thread's node stops with the thread, in any state", async () => {
  const script = (then) => `
    const { parentPort, workerData } = require("node:worker_threads");
    const { Node } = require("headcount");
    (async () => {
      const node = await Node.start(workerData);
      ${then}
    })();`;
  const scenarios = [
    [
      "is ready",
      `await node.ready(); await node.presence.owned().set("of the worker", "1"); parentPort.postMessage("up");`,
    ],
    [
      "waits to be ready",
      `node.presence.owned().set("of the worker", "1"); node.ready(); parentPort.postMessage("up");`,
    ],
    [
      "calls process.exit",
      `await node.ready(); await node.presence.owned().set("of the worker", "1"); parentPort.postMessage("up"); parentPort.once("message", () => process.exit(0));`,
    ],
  ];
  for (const [what, then] of scenarios) {
    const worker = new Worker(script(then), {
      eval: true,
      workerData: { ...NODE_OPTIONS, name: "worker", seeds: [node.me().address, "127.0.0.1:1"], joinTimeout: "10m" },
    });
    await once(worker, "message");
    await until(() => node.presence.exists("of the worker"));
    worker.postMessage("end");
    if (what !== "calls process.exit") await worker.terminate();
    await until(async () => !(await node.presence.exists("of the worker")));
    await waitUntilAlone(node);
  }
});

test("a node that is still starting does not outlive its thread", async () => {
  const [port] = await freePorts(1);
  const script = `
    const { parentPort, workerData } = require("node:worker_threads");
    require("headcount").Node.start(workerData);
    parentPort.postMessage("starting");`;
  // The node waits for a seed that never starts.
  const options = {
    name: "unborn",
    listen: `127.0.0.1:${port}`,
    seeds: ["127.0.0.1:1"],
    requireJoin: true,
    joinTimeout: "10m",
  };
  const worker = new Worker(script, { eval: true, workerData: options });
  await once(worker, "message");
  await until(() => isListening(port));
  await worker.terminate();
  await until(async () => !(await isListening(port)));
});

test("copies of the package in one process do not interfere", async () => {
  const reload = () => {
    for (const file of Object.keys(require.cache))
      if (file.startsWith(path.join(packageRoot, "dist"))) delete require.cache[file];
    return require("headcount");
  };
  const nodes = [];
  for (const copy of [reload(), reload(), reload()])
    nodes.push(await copy.Node.start({ ...NODE_OPTIONS, seeds: [node.me().address] }));
  // A node that is still joining may miss messages.
  await Promise.all(nodes.map((each) => each.ready()));
  const received = nodes.map(() => []);
  const subscriptions = [];
  for (const [index, { presence }] of nodes.entries())
    subscriptions.push(await presence.subscribe("news", (news) => received[index].push(news)));
  subscriptions[0].end();
  // A stalled publisher may count the first two subscribers before it learns of the third.
  const publish = () => node.presence.publish("news", "who receives this?");
  await until(async () => (await publish()) === 2 && received[1].length > 0 && received[2].length > 0);
  // A node from one copy works with an adapter from another.
  const { HeadcountPresence } = (reload(), require("headcount/colyseus"));
  const presence = new HeadcountPresence(nodes[1]);
  await presence.set("by another copy", "1");
  assert.equal(await nodes[1].presence.get("by another copy"), "1");
  await Promise.all(nodes.map((each) => each.leave()));
});

test("a second installation works, but its nodes are rejected by the first", async () => {
  for (const part of ["dist", "native", "package.json"])
    fs.cpSync(path.join(packageRoot, part), path.join(directory, "node_modules/headcount", part), { recursive: true });
  const other = createRequire(path.join(directory, "x.js"))("headcount");
  const theirs = await other.Node.start({ ...NODE_OPTIONS, name: "other", seeds: [node.me().address] });
  await theirs.ready();
  await theirs.presence.set("from the other", "1");
  await until(() => node.presence.get("from the other"));
  const { HeadcountPresence } = require("headcount/colyseus");
  await assert.rejects(new HeadcountPresence(theirs).node, /install the package only once/);
  await theirs.leave();
});

test("loading the package does not resolve the host names of open connections", () => {
  const script = `process.report.getReport = () => { throw new Error("it looks up names"); }; require("headcount");`;
  const result = spawnSync(process.execPath, ["-e", script], { cwd: packageRoot, encoding: "utf8" });
  assert.equal(result.status, 0, result.stderr);
});

test("loading from a bundle fails and says to mark the package as external", () => {
  // Simulate a bundle: the same code under another file name.
  const bundle = path.join(directory, "server.js");
  fs.copyFileSync(path.join(packageRoot, "dist/bundle-check.js"), bundle);
  assert.throws(() => require(bundle), /mark the package as external/);
  const asModule = fs.readFileSync(bundle, "utf8").replace(/^.*exports.*$/m, "");
  const result = spawnSync(process.execPath, ["--input-type=module", "-e", asModule], { encoding: "utf8" });
  assert.match(result.stderr, /mark the package as external/);
});
