// What becomes of the data when a process ends: by an exit, by a signal, or by its framework's shutdown.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";
import { describe, test } from "node:test";

import { NODE_OPTIONS, startNode } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";
import { HUNG_MS, until } from "../harness/until.mjs";

const { resolve } = createRequire(import.meta.url);
const load = (name) => `require(${JSON.stringify(resolve(name))})`;

/** Sends a signal as a supervisor would. The node keeps the process running until it arrives. */
const raise = (signal) => `process.kill(process.pid, "${signal}");`;

const START = `const node = await ${load("headcount")}.Node.start(options); await node.ready();`;
const WRITE = `await node.presence.sadd("banned", "mallory");`;

/** Servers that write, and then get a signal. Their framework starts the node. */
const FRAMEWORKS = {
  Colyseus: `
    const { HeadcountDriver, HeadcountPresence } = ${load("headcount/colyseus")};
    const presence = new HeadcountPresence(options);
    const transport = new (${load("@colyseus/ws-transport")}.WebSocketTransport)();
    const server = new (${load("@colyseus/core")}.Server)({ presence, driver: new HeadcountDriver(presence), transport, greet: false });
    server.onShutdown(() => console.log("closed"));
    await server.listen(0, "127.0.0.1");
    await presence.sadd("banned", "mallory");
    ${raise("SIGINT")}`,
  "Socket.IO": `
    const { Node } = ${load("headcount")};
    const start = Node.start;
    const started = new Promise((resolve) => (Node.start = (options) => ((it) => (resolve(it), it))(start(options))));
    const http = require("node:http").createServer().listen(0, "127.0.0.1");
    const io = new (${load("socket.io")}.Server)(http, { adapter: ${load("headcount/socket.io")}.createAdapter(options) });
    const node = await started;
    await io.of("/").adapter.serverCount();
    ${WRITE}
    process.once("SIGINT", () => io.close().then(() => (console.log("closed"), process.exit())));
    ${raise("SIGINT")}`,
};

/** Returns a function that runs code with `options`, always in the same new directory. */
function project(t, options) {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  t.after(() => fs.rmSync(cwd, { recursive: true, maxRetries: 5 }));
  const settings = JSON.stringify({ ...NODE_OPTIONS, saveOnLeave: true, ...options });
  return async (code) => {
    const child = spawn(process.execPath, ["-e", `const options = ${settings}; (async () => { ${code} })();`], {
      cwd,
      env: { ...process.env, HEADCOUNT_LOG: "warn" },
      timeout: HUNG_MS,
      killSignal: "SIGKILL",
    });
    const output = { stdout: "", stderr: "" };
    for (const name of ["stdout", "stderr"]) child[name].on("data", (data) => (output[name] += data));
    const [exitCode, signal] = await once(child, "close");
    return { end: signal ?? exitCode, ...output };
  };
}

describe("the last process on loopback keeps the data", { skip: process.platform === "win32" }, () => {
  const writeAnd = (code) => `${START} ${WRITE} ${code}`;
  const ends = [
    ["leave", writeAnd("await node.leave();"), 0],
    ["process.exit", writeAnd("process.exit(3);"), 3],
    ["process.exit during a leave", writeAnd("void node.leave(); setImmediate(() => process.exit());"), 0],
    ["an uncaught exception", writeAnd(`throw new Error("thrown");`), 1],
    ...["SIGINT", "SIGTERM", "SIGHUP", "SIGUSR2"].map((signal) => [signal, writeAnd(raise(signal)), signal]),
    [
      "a library that raises a signal again if it is the only listener",
      writeAnd(`
        process.on("SIGTERM", function last() {
          if (process.listenerCount("SIGTERM") === 1) process.off("SIGTERM", last), ${raise("SIGTERM")}
        });
        ${raise("SIGTERM")}`),
      "SIGTERM",
    ],
    ...["on", "once", "prependOnceListener"].map((add) => [
      `the application's own listener, added with ${add}`,
      `${START}
       process.${add}("SIGINT", () => setTimeout(async () => { ${WRITE} process.exit(4); }, 10));
       ${raise("SIGINT")}`,
      4,
    ]),
    ...Object.entries(FRAMEWORKS).map(([name, code]) => [`the shutdown of ${name}`, code, 0]),
  ];
  for (const [name, code, expected] of ends)
    test(`after ${name}`, async (t) => {
      const [port] = await freePorts(1);
      const run = project(t, { listen: `127.0.0.1:${port}` });
      const { end, stderr } = await run(code);
      assert.equal(end, expected, stderr);
      const next = await run(`${START} console.log((await node.presence.smembers("banned")).join()); node.kill();`);
      assert.equal(next.stdout, "mallory\n", next.stderr);
    });
});

describe("the last process on a network reports the loss", { skip: process.platform === "win32" }, () => {
  const options = { listen: "0.0.0.0:0", advertise: "127.0.0.1", keys: [randomBytes(32).toString("base64")] };
  const report = `.catch((error) => { console.log(error.code); throw error; })`;
  const ends = [
    ["leave", `${START} ${WRITE} await node.leave()${report};`, "DATALOST\n"],
    ["a signal", `${START} ${WRITE} ${raise("SIGTERM")}`, ""],
    ...Object.entries(FRAMEWORKS).map(([name, code]) => [`the shutdown of ${name}`, code, "closed\n"]),
  ];
  for (const [name, code, printed] of ends)
    test(`in ${name}`, async (t) => {
      const { end, stdout, stderr } = await project(t, options)(code);
      assert.deepEqual([end, stdout], [1, printed], stderr);
      assert.match(stderr, /the cluster's data is lost/);
    });

  test("unless the data is disposable", async (t) => {
    const run = project(t, { ...options, saveOnLeave: false });
    const { end, stderr } = await run(`${START} ${WRITE} await node.leave();`);
    assert.equal(end, 0, stderr);
    assert.doesNotMatch(stderr, /lost/);
  });
});

test("a job that exits without leaving keeps its awaited writes", async (t) => {
  const server = await startNode();
  t.after(() => server.kill());
  const run = project(t, { seeds: [server.me().address] });
  const { end, stderr } = await run(`${START}
    // Enough that the writes are still on their way at the exit.
    for (let index = 0; index < 20; index++) await node.presence.sadd("banned", String(index).padEnd(200_000));
    process.exit();`);
  assert.equal(end, 0, stderr);
  await until(async () => (await server.presence.scard("banned")) === 20);
});

test("a node that has stopped leaves no listener on the process", async () => {
  const count = () => ["exit", "SIGINT", "removeListener"].map((event) => process.listenerCount(event));
  const before = count();
  const [first, second] = [await startNode(), await startNode()];
  first.kill();
  await second.leave();
  assert.deepEqual(count(), before);
});
