// Socket.IO server processes that start and stop, and emitters in other processes.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

import { Emitter } from "headcount/socket.io";

import { nodeOptions } from "../harness/nodes.mjs";
import { HUNG_MS, TIMEOUT, exited, stopAll, until } from "../harness/processes.mjs";
import {
  client,
  closeAll,
  dropConnection,
  join,
  reconnect,
  waitForRoomSize,
  server,
  startThreeServers,
} from "./harness/cluster.mjs";

after(() => {
  closeAll();
  stopAll();
});

let all, cat, unreachable;
before(async () => {
  // This fails after ten seconds, which the other tests use.
  unreachable = Emitter.connect({ nodes: ["127.0.0.1:1"] });
  unreachable.catch(() => {});
  all = await startThreeServers();
  cat = await client(all[2]);
  await join(cat, "blue");
});

test("a process can exit at any time", TIMEOUT, async () => {
  // The crashes must not delay the other tests' cluster.
  const seed = await server("seed", []);
  const script = (end) => `
    const { Node } = require("headcount");
    const { createAdapter } = require("headcount/socket.io");
    const { Server } = require("socket.io");
    (async () => {
      const node = await Node.start(${JSON.stringify(nodeOptions({ seeds: [seed.address] }))});
      await node.ready();
      const io = new Server(0, { adapter: createAdapter(node) });
      await node.presence.subscribe("t", () => {});
      node.presence.session().set("k", "v");
      setTimeout(async () => { ${end} }, 300);
    })();`;
  const ends = { "io.close(); await node.leave()": 0, "process.exit(3)": 3, 'throw new Error("thrown")': 1 };
  for (const [end, code] of Object.entries(ends)) {
    const result = spawnSync(process.execPath, ["-e", script(end)], { encoding: "utf8", timeout: HUNG_MS });
    assert.deepEqual([result.status, result.signal], [code, null], `${end}: ${result.stderr}`);
    await until(async () => (await seed.ask("servers")) === 1);
  }
});

test("a process exits when its server is closed before it has reached a seed", TIMEOUT, async (context) => {
  // Close one server while it is contacting its seeds, and the other after it has logged that none is reachable.
  for (const [joinTimeout, awaited] of [
    ["10m", /started/],
    ["500ms", /has not been reached for/],
  ]) {
    const lonely = `
      const { createAdapter } = require("headcount/socket.io");
      const adapter = createAdapter({ listen: "127.0.0.1:0", seeds: ["127.0.0.1:1"], joinTimeout: "${joinTimeout}" });
      const io = new (require("socket.io").Server)(0, { adapter });
      process.stdin.resume().on("end", () => io.close());
      setTimeout(() => console.error("started"), 100);`;
    const child = spawn(process.execPath, ["-e", lonely]);
    context.after(() => child.kill("SIGKILL"));
    let log = "";
    child.stderr.on("data", (text) => (log += text));
    await until(() => awaited.test(log));
    child.stdin.end();
    assert.deepEqual(await exited(child), [0, null], log);
  }
});

test("a server continues alone after its node leaves", TIMEOUT, async () => {
  const alone = await server("alone", [all[0].address]);
  const [one, other] = await Promise.all([client(alone), client(alone)]);
  await alone.ask("leave");
  await join(one, "red");
  await alone.ask("io", ["to", "red"], ["emit", "still here"]);
  await until(() => one.received.length === 1);
  assert.ok(one.connected && other.connected);
  await alone.ask("end");
});

test("an emitter and the CLI reach the sockets of all servers", TIMEOUT, async () => {
  const emitter = await Emitter.connect({ nodes: [all[0].address] });
  const before = cat.received.length;
  await until(async () => (await emitter.to(cat.id).fetchSockets()).length === 1);
  assert.equal(await emitter.to(cat.id).emit("from outside", { n: 1 }), 1);
  await emitter.to(cat.id).socketsJoin("violet");
  await waitForRoomSize(all, "violet", 1);
  assert.deepEqual(
    (await emitter.to("violet").fetchSockets()).map(({ id, server }) => [id, server]),
    [[cat.id, "c"]],
  );
  const cli = fileURLToPath(new URL("../../bin/headcount.js", import.meta.url));
  const emitted = spawnSync(
    process.execPath,
    [cli, "emit", "--connect", all[1].address, "--room", "violet", "--event", "shell", "[2]"],
    { encoding: "utf8" },
  );
  assert.equal(emitted.status, 0, emitted.stderr);
  await until(() => cat.received.length === before + 2);
  assert.deepEqual(cat.received.slice(before), [
    ["from outside", { n: 1 }],
    ["shell", [2]],
  ]);
  await emitter.to("violet").socketsLeave("violet");
  await waitForRoomSize(all, "violet", 0);
  const leaving = await client(all[2]);
  const gone = once(leaving, "disconnect");
  await until(async () => (await emitter.to(leaving.id).fetchSockets()).length === 1);
  await emitter.to(leaving.id).disconnectSockets();
  await gone;
  const refused = spawnSync(process.execPath, [cli, "emit", "--connect", all[1].address, "--event", "disconnect"], {
    encoding: "utf8",
  });
  assert.notEqual(refused.status, 0);
  assert.match(refused.stderr, /the event name "disconnect" is reserved/);
  emitter.close();
});

test("a killed server's clients are removed, and no request waits for it", TIMEOUT, async () => {
  const [a, b, c] = all;
  c.child.kill("SIGKILL");
  for (const one of [a, b]) await until(async () => (await one.ask("servers")) === 2);
  all = [a, b];
  await waitForRoomSize(all, "blue", 0);
  assert.deepEqual(await a.ask("ask", "that"), ["b heard that"]);
});

test("a client recovers missed packets on another server", TIMEOUT, async () => {
  const recovery = { connectionStateRecovery: { maxDisconnectionDuration: HUNG_MS } };
  const d = await server("d", [], recovery);
  const e = await server("e", [d.address], recovery);
  for (const one of [d, e]) await until(async () => (await one.ask("servers")) === 2);
  const dan = await client(d);
  await join(dan, "red");
  await e.ask("io", ["to", "red"], ["emit", "first"]);
  await until(() => dan.received.length === 1);
  const { id } = dan;
  await dropConnection(dan);
  await e.ask("io", ["to", "red"], ["emit", "second"]);
  await d.ask("io", ["to", "red"], ["emit", "third"]);
  await e.ask("io", ["to", "blue"], ["emit", "not for dan"]);
  await reconnect(dan, e);
  assert.deepEqual([dan.recovered, dan.id], [true, id]);
  await until(() => dan.received.length === 3);
  assert.deepEqual(dan.received.map(([event]) => event).sort(), ["first", "second", "third"]);
  await d.ask("end");
  assert.deepEqual(await exited(d.child), [0, null]);
});

test("an emitter fails to connect if no node is listening", TIMEOUT, async () => {
  await assert.rejects(unreachable, /no node accepted the connection/);
});
