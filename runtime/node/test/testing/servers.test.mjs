// Test clusters with processes of an unchanged server.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { test } from "node:test";

import { TestCluster } from "headcount/testing";

import { isListening } from "../harness/ports.mjs";
import { HUNG_MS, TIMEOUT, emptyDirectory, exited, until } from "../harness/processes.mjs";
import { SERVER, call, isRunning, namesUp, startCluster } from "./support.mjs";

const withOptions = (options) => ({ file: SERVER, args: [JSON.stringify(options)] });

/** A container's first process may never collect a dead orphan. */
const hasEnded = (pid) => {
  try {
    return !isRunning(pid) || /\) Z /.test(fs.readFileSync(`/proc/${pid}/stat`, "utf8"));
  } catch {
    return false;
  }
};

function writeScript(text) {
  const file = path.join(emptyDirectory(), "server.cjs");
  fs.writeFileSync(file, text);
  return file;
}

test("servers are paused, partitioned and killed", TIMEOUT, async (context) => {
  const cluster = await startCluster(context, { nodes: 1, servers: { file: SERVER } });
  const [node] = cluster.nodes;
  const [first, second] = cluster.servers;
  const both = ["server-1", "server-2"];
  assert.deepEqual(await call(first, "servers"), both);

  await cluster.pause(second);
  assert.deepEqual([await call(first, "servers"), namesUp(node)], [["server-1"], ["node-1", "server-1"]]);
  await cluster.resume(second);
  assert.deepEqual([await call(first, "servers"), await call(second, "incr")], [both, 1]);

  await cluster.partition(second);
  assert.deepEqual([await call(second, "servers"), await call(second, "incr")], [["server-2"], "TRYAGAIN"]);
  await cluster.heal();
  assert.deepEqual(await call(second, "servers"), both);

  await cluster.pause(first);
  await cluster.crash([node, first]);
  assert.equal(isRunning(first.pid), false);
  assert.deepEqual([await call(second, "servers"), await call(second, "incr")], [["server-2"], 2]);
});

test("a server keeps its other options, below those of the test", TIMEOUT, async (context) => {
  const servers = {
    ...withOptions({ http: "127.0.0.1:1", limits: { maxValueBytes: 64, maxKeyBytes: 1 } }),
    count: 1,
    env: (port) => ({ GREETING: port }),
  };
  const cluster = await startCluster(context, { servers, options: { limits: { maxKeyBytes: 1000 } } });
  const [server] = cluster.servers;
  assert.deepEqual(
    await Promise.all(["greeting", "incr", "set", "save", "second"].map((route) => call(server, route))),
    [String(server.port), 1, "ERR", "NOTSAVED", "UNSUPPORTED"],
  );
});

test("a server's failure is reported once, with its output, and a graceful leave is none", TIMEOUT, async (context) => {
  const cluster = await TestCluster.start({ servers: { file: SERVER, count: 3 }, timeout: HUNG_MS });
  context.after(() => cluster.stop().catch(() => {}));
  const [first, second, third] = cluster.servers;
  process.kill(first.pid, "SIGTERM");
  await until(() => !isRunning(first.pid));
  await cluster.leader();

  await call(second, "fail");
  await until(() => !isRunning(second.pid));
  await assert.rejects(cluster.heal(), { code: "EXITED", message: /^server-2 has exited with the code 1.*a bug/s });
  assert.equal(await cluster.leader(), third);

  await call(third, "fail");
  await until(() => !isRunning(third.pid));
  await assert.rejects(cluster.stop(), { code: "EXITED", message: /^server-3/ });
});

test("a failed start says why, and leaves no process", TIMEOUT, async () => {
  const start = (servers, timeout = HUNG_MS) => TestCluster.start({ servers: { count: 1, ...servers }, timeout });
  await assert.rejects(start(withOptions({ backend: "redis://127.0.0.1:1" })), {
    code: "EXITED",
    message: /cannot run a server whose `backend` is Redis/,
  });
  await assert.rejects(start({ file: writeScript("") }), { code: "NOSTART", message: /stopped before its node/ });
  await assert.rejects(start({ file: writeScript("setTimeout(() => {}, 600_000)") }, 500), {
    code: "TIMEOUT",
    message:
      /did not start within the `timeout` of 500 ms: (server-1 has not started a node|a server does not respond)/,
  });

  // This server listens on another port. The start is aborted when it has said so.
  const report = path.join(emptyDirectory(), "pid");
  const controller = new AbortController();
  const onListening = `import fs from "node:fs"; import net from "node:net";
    net.Server.prototype.listen = () => fs.writeFileSync(process.env.REPORT, String(process.pid));`;
  const execArgv = ["--import", `data:text/javascript,${encodeURIComponent(onListening)}`];
  const servers = { file: SERVER, count: 1, execArgv, env: { REPORT: report } };
  const starting = TestCluster.start({ servers, timeout: HUNG_MS, signal: controller.signal });
  await until(() => fs.existsSync(report) && fs.readFileSync(report, "utf8"));
  controller.abort();
  await assert.rejects(starting, { name: "AbortError" });
  assert.equal(isRunning(Number(fs.readFileSync(report, "utf8"))), false);

  const silent = await start({ ...servers, listens: false });
  assert.equal(await isListening(silent.servers[0].port), false);
  await silent.stop();
});

for (const ending of ["stop", "SIGKILL"]) {
  test(`no process or file is left after a runner's ${ending}`, TIMEOUT, async (context) => {
    const [cwd, temporary] = [emptyDirectory(), emptyDirectory()];
    const script = `
      import { once } from "node:events";
      import { SERVER, call, startCluster } from ${JSON.stringify(new URL("support.mjs", import.meta.url))};
      const servers = { file: SERVER, args: ['{"dataDir":".headcount"}'] };
      const cluster = await startCluster({ after() {} }, { nodes: 1, servers });
      const [first, second] = cluster.servers;
      const pids = [first.pid, second.pid, await call(first, "spawn")];
      const saved = await call(first, "save");
      await cluster.pause(second);
      console.log(JSON.stringify({ pids, saved }));
      await once(process.stdin.resume(), "end");
      await cluster[Symbol.asyncDispose]();`;
    const runner = spawn(process.execPath, ["--input-type=module", "-e", script], {
      cwd,
      env: { ...process.env, TMPDIR: temporary },
      stdio: ["pipe", "pipe", "inherit"],
    });
    context.after(() => runner.kill("SIGKILL"));
    let output = "";
    runner.stdout.on("data", (text) => (output += text));
    await until(() => output.endsWith("\n"));
    const { pids, saved } = JSON.parse(output);
    assert.deepEqual([saved, pids.some(hasEnded), fs.readdirSync(temporary).length], ["saved", false, 1]);

    if (ending === "stop") runner.stdin.end();
    else runner.kill("SIGKILL");
    assert.deepEqual(await exited(runner), ending === "stop" ? [0, null] : [null, "SIGKILL"]);
    await until(() => pids.every(hasEnded));
    await until(() => [...fs.readdirSync(cwd), ...fs.readdirSync(temporary)], []);
  });
}
