// Servers that have long node names, share a node, or create namespaces dynamically.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { SendBuffer } from "../../dist/socketio/delivery/send-buffer.js";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { client, closeAll } from "./harness/cluster.mjs";
import { stopAll, waitForPeers, startServer, startServerOn } from "./harness/servers.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

const eventsNamed = (socket, name) => socket.received.filter(([event]) => event === name);

test("the first packets in a new namespace reach all servers in order", TIMEOUT, async () => {
  const [a] = [await startServer("a")];
  const b = await startServer("b", [a]);
  await waitForPeers(a, b);
  for (const { io } of [a, b]) io.of(/^\/game-/).on("connection", (socket) => socket.broadcast.emit("joined"));
  for (let round = 0; round < 5; round++) {
    const name = `/game-${round}`;
    const ann = await client(a, name);
    const bob = await client(b, name);
    a.io.of(name).emit("welcome");
    await until(() => bob.received.length === 1);
    for (let n = 0; n < 20; n++) b.io.of(name).emit("news", n, Buffer.from([n]));
    await until(() => eventsNamed(ann, "news").length === 20);
    // Packets from different servers may arrive in any order.
    const fromB = ann.received.filter(([event]) => event !== "welcome");
    assert.deepEqual(fromB, [["joined"], ...Array.from({ length: 20 }, (_, n) => ["news", n, Buffer.from([n])])]);
    bob.close();
  }
});

test("a namespace works across servers after it is cleaned up and recreated", TIMEOUT, async () => {
  const options = { cleanupEmptyChildNamespaces: true };
  const one = await startServer("cleaning", [], options);
  const two = await startServer("cleaning-2", [one], options);
  await waitForPeers(one, two);
  for (const { io } of [one, two]) io.of(/^\/game-/).on("connection", () => {});
  const ann = await client(one, "/game-1");
  for (let round = 0; round < 10; round++) {
    const bob = await client(two, "/game-1");
    one.io.of("/game-1").emit("news", round);
    two.io.of("/game-1").emit("news", round);
    await until(() => bob.received.length === 2 && ann.received.length === 2 * (round + 1));
    bob.close();
    await until(() => !two.io._nsps.has("/game-1"));
  }
  await until(async () => (await one.io.of("/game-1").adapter.serverCount()) === 1);
});

test("the send buffer is bounded, but accepts a single large message", () => {
  const buffer = new SendBuffer();
  const [large, small] = [Buffer.alloc(20 * 1024 * 1024), Buffer.from("small")];
  buffer.add(large);
  assert.throws(() => buffer.add(small), /the send buffer is full/);
  assert.deepEqual(buffer.take(), [large]);
  buffer.add(small);
  assert.deepEqual(buffer.take(), [small]);
});

test("a namespace with an invalid name serves only local clients", TIMEOUT, async () => {
  const warnings = [];
  process.on("warning", ({ message }) => warnings.push(message));
  const server = await startServer("alone");
  server.io.of(/.*/).on("connection", () => {});
  const names = [`/${"long".repeat(1200)}`, "/zero\0byte"];
  const clients = await Promise.all(names.map((name) => client(server, name)));
  await until(() => warnings.length >= names.length);
  for (const name of names) server.io.of(name).emit("here");
  await until(() => clients.every((one) => one.received.length === 1));
});

test("a packet arrives once when nodes have long names", TIMEOUT, async () => {
  const names = ["aaaaa", "bbbbb"].map((pod) => `game-server-eu-west-1-7d9f8b6c5d-${pod}`);
  const first = await startServer(names[0]);
  const second = await startServer(names[1], [first]);
  await waitForPeers(first, second);
  const [ann, bob] = await Promise.all([client(first), client(second)]);
  const { length } = await first.io.fetchSockets();
  assert.equal(length, 2);
  // Each node knows of the other's socket.
  await until(
    async () => (await first.adapter.allRooms()).has(bob.id) && (await second.adapter.allRooms()).has(ann.id),
  );
  for (const { io } of [first, second]) for (const event of ["news", "end"]) io.emit(event);
  for (const one of [ann, bob]) {
    await until(() => eventsNamed(one, "end").length === 2);
    assert.equal(eventsNamed(one, "news").length, 2);
  }
});

test("two servers can share a node, and the second continues after the first closes", TIMEOUT, async () => {
  const one = await startServer("shared");
  const two = await startServerOn(one.node);
  const far = await startServer("far", [one]);
  await waitForPeers(one, two, far);
  const clients = await Promise.all([one, two, far].map((server) => client(server)));
  for (const { io } of [one, two, far]) assert.equal((await io.fetchSockets()).length, 3);
  await until(async () => (await far.adapter.allRooms()).size === 3);
  for (const { io } of [one, two, far]) io.emit("news");
  for (const { io } of [one, two, far]) io.emit("end");
  for (const each of clients) {
    await until(() => eventsNamed(each, "end").length === 3);
    assert.equal(eventsNamed(each, "news").length, 3);
  }
  for (const { io } of [two, far]) io.on("ask", (ack) => ack("here"));
  assert.deepEqual(await one.io.serverSideEmitWithAck("ask"), ["here", "here"]);
  await one.end();
  await waitForPeers(two, far);
  far.io.emit("late");
  far.io.emit("later");
  await until(() => eventsNamed(clients[1], "later").length === 1);
  assert.equal(eventsNamed(clients[1], "late").length, 1);
});
