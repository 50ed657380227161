// Socket.IO server processes that start and stop, and emitters in other processes.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

import { Emitter } from "headcount/socket.io";

import { stopAll, until } from "../processes.mjs";
import { client, closeAll, join, waitForRoomSize, server, startThreeServers } from "./cluster.mjs";

after(() => {
  closeAll();
  stopAll();
});

let all, cat;
before(async () => {
  all = await startThreeServers();
  cat = await client(all[2]);
  await join(cat, "blue");
});

test("a process can exit at any time", { timeout: 30_000 }, async () => {
  const script = (end) => `
    const { Node } = require("headcount");
    const { createAdapter } = require("headcount/socket.io");
    const { Server } = require("socket.io");
    (async () => {
      const node = await Node.start({ listen: "127.0.0.1:0", seeds: ["${all[0].address}"] });
      await node.ready();
      const io = new Server(0, { adapter: createAdapter(node) });
      await node.presence.subscribe("t", () => {});
      node.presence.session().set("k", "v");
      setTimeout(async () => { ${end} }, 300);
    })();`;
  const ends = { "process.exit(3)": 3, 'throw new Error("thrown")': 1, "io.close(); await node.leave()": 0 };
  for (const [end, code] of Object.entries(ends)) {
    const result = spawnSync(process.execPath, ["-e", script(end)], { encoding: "utf8", timeout: 20_000 });
    assert.deepEqual([result.status, result.signal], [code, null], `${end}: ${result.stderr}`);
  }
  // Close one server while it is contacting its seeds, and the other after it has logged that none is reachable.
  for (const closedAfter of [100, 1500]) {
    const lonely = `
      const { createAdapter } = require("headcount/socket.io");
      const adapter = createAdapter({ listen: "127.0.0.1:0", seeds: ["127.0.0.1:1"], joinTimeout: "500ms" });
      const io = new (require("socket.io").Server)(0, { adapter });
      setTimeout(() => io.close(), ${closedAfter});`;
    const result = spawnSync(process.execPath, ["-e", lonely], { encoding: "utf8", timeout: 20_000 });
    assert.equal(result.status, 0, result.stderr);
    if (closedAfter > 1000) assert.match(result.stderr, /no seed was reached/);
  }
});

test("a server continues alone after its node leaves", { timeout: 30_000 }, async () => {
  const alone = await server("alone", [all[0].address]);
  const [one, other] = await Promise.all([client(alone), client(alone)]);
  await alone.ask("leave");
  await join(one, "red");
  await alone.ask("io", ["to", "red"], ["emit", "still here"]);
  await until(() => one.received.length === 1);
  assert.ok(one.connected && other.connected);
  await alone.ask("end");
});

test("an emitter and the CLI reach the sockets of all servers", { timeout: 30_000 }, async () => {
  const emitter = await Emitter.connect({ nodes: [all[0].address] });
  const before = cat.received.length;
  assert.equal(await emitter.to(cat.id).emit("from outside", { n: 1 }), 1);
  await emitter.to(cat.id).socketsJoin("violet");
  await waitForRoomSize(all, "violet", 1);
  assert.deepEqual((await emitter.to("violet").fetchSockets()).map(({ id, server }) => [id, server]), [[cat.id, "c"]]);
  const cli = fileURLToPath(new URL("../../bin/headcount.js", import.meta.url));
  const emitted = spawnSync(process.execPath, [cli, "emit", "--connect", all[1].address, "--room", "violet", "--event", "shell", "[2]"], { encoding: "utf8" });
  assert.equal(emitted.status, 0, emitted.stderr);
  await until(() => cat.received.length === before + 2);
  assert.deepEqual(cat.received.slice(before), [["from outside", { n: 1 }], ["shell", [2]]]);
  await emitter.to("violet").socketsLeave("violet");
  await waitForRoomSize(all, "violet", 0);
  const leaving = await client(all[2]);
  const gone = once(leaving, "disconnect");
  await until(async () => (await emitter.to(leaving.id).fetchSockets()).length === 1);
  await emitter.to(leaving.id).disconnectSockets();
  await gone;
  const refused = spawnSync(process.execPath, [cli, "emit", "--connect", all[1].address, "--event", "disconnect"], { encoding: "utf8" });
  assert.notEqual(refused.status, 0);
  assert.match(refused.stderr, /the event name "disconnect" is reserved/);
  emitter.close();
  await assert.rejects(Emitter.connect({ nodes: ["127.0.0.1:1"] }), /no node accepted the connection/);
});

test("a killed server's clients are removed, and no request waits for it", { timeout: 30_000 }, async () => {
  const [a, b, c] = all;
  c.child.kill("SIGKILL");
  for (const one of [a, b]) await until(async () => (await one.ask("servers")) === 2);
  all = [a, b];
  await waitForRoomSize(all, "blue", 0);
  assert.deepEqual(await a.ask("ask", "that"), ["b heard that"]);
});

test("a client recovers missed packets on another server", { timeout: 30_000 }, async () => {
  const recovery = { connectionStateRecovery: { maxDisconnectionDuration: 60_000 } };
  const d = await server("d", [], recovery);
  const e = await server("e", [d.address], recovery);
  for (const one of [d, e]) await until(async () => (await one.ask("servers")) === 2);
  const dan = await client(d);
  await join(dan, "red");
  await e.ask("io", ["to", "red"], ["emit", "first"]);
  await until(() => dan.received.length === 1);
  const { id } = dan;
  dan.io.engine.close();
  await until(() => !dan.connected);
  await e.ask("io", ["to", "red"], ["emit", "second"]);
  await d.ask("io", ["to", "red"], ["emit", "third"]);
  await e.ask("io", ["to", "blue"], ["emit", "not for dan"]);
  dan.io.uri = `http://127.0.0.1:${e.port}`;
  dan.connect();
  await once(dan, "connect");
  assert.deepEqual([dan.recovered, dan.id], [true, id]);
  await until(() => dan.received.length === 3);
  assert.deepEqual(dan.received.map(([event]) => event).sort(), ["first", "second", "third"]);
  await d.ask("end");
  await once(d.child, "exit");
  assert.equal(d.child.exitCode, 0);
});
