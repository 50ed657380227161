// Emitters, and malformed messages from other applications.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Node } from "headcount";
import { Emitter } from "headcount/socket.io";

import { freePorts } from "../harness/ports.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { dropConnection, client, closeAll, reconnect, join } from "./harness/cluster.mjs";
import { stopAll, waitForPeers, startServer } from "./harness/servers.mjs";

let all, sockets, emitter;
const warnings = [];
before(async () => {
  process.on("warning", ({ message }) => warnings.push(message));
  const connection = (socket) => {
    socket.on("join", (room, done) => done(socket.join(room)));
    socket.on("say", (room, ...args) => socket.nsp.to(room).emit(...args));
    socket.on("leave", (room) => socket.leave(room));
  };
  const options = { connection, connectionStateRecovery: {} };
  const a = await startServer("a", [], options);
  all = [a, await startServer("b", [a], options)];
  await waitForPeers(...all);
  sockets = await Promise.all(all.map((server) => client(server)));
  emitter = await Emitter.connect({ nodes: all.map(({ node }) => node.me().address) });
  await until(async () => (await emitter.fetchSockets()).length === 2);
});
after(async () => {
  emitter.close();
  closeAll();
  await stopAll();
});

const received = async (socket, event) => {
  await until(() => socket.received.some(([name]) => name === event));
  // With recovery enabled, the last argument of each event is the client's offset.
  return socket.received.filter(([name]) => name === event).map((received) => received.slice(0, -1));
};

test("an emitter sends binary data and server-side events", TIMEOUT, async () => {
  const bytes = Buffer.from([0, 1, 255]);
  assert.equal(await emitter.emit("bytes", bytes, { deep: [new Uint8Array([7])] }), 2);
  for (const socket of sockets)
    assert.deepEqual(await received(socket, "bytes"), [["bytes", bytes, { deep: [Buffer.from([7])] }]]);
  const serverEvents = Promise.all(
    all.map(({ io }) => new Promise((resolve) => io.on("reload", (...args) => resolve(args)))),
  );
  await emitter.serverSideEmit("reload", { n: 1 }, bytes);
  assert.deepEqual(await serverEvents, [
    [{ n: 1 }, bytes],
    [{ n: 1 }, bytes],
  ]);
  await assert.rejects(
    emitter.serverSideEmit("reload", () => {}),
    /does not support acknowledgements/,
  );
});

test("numeric room names work across servers in every method", TIMEOUT, async () => {
  const [ann, bob] = sockets;
  await Promise.all(sockets.map((socket) => join(socket, 42)));
  await until(async () => (await emitter.in(42).fetchSockets()).length === 2);
  all[0].io.to(42).emit("from a server");
  for (const socket of sockets) assert.deepEqual(await received(socket, "from a server"), [["from a server"]]);
  // A busy connection drops volatile packets.
  await until(async () => {
    await emitter.volatile.to(42).emit("from outside");
    return sockets.every((socket) => socket.received.some(([event]) => event === "from outside"));
  });
  assert.deepEqual([...all[1].io.of("/").sockets.get(bob.id).rooms], [bob.id, 42]);
  all[0].io.in(42).socketsJoin(43);
  await until(async () => (await all[0].io.in(43).fetchSockets()).length === 2);
  all[0].io.except(43).emit("nobody");
  await emitter.to(bob.id).socketsJoin(44);
  all[0].io.to(44).emit("moved");
  await received(bob, "moved");
  await emitter.socketsLeave(42);
  await until(async () => (await all[0].io.in(42).fetchSockets()).length === 0);
  all[0].io.in(43).socketsLeave(43);
  await until(async () => (await all[1].io.in(43).fetchSockets()).length === 0);
  assert.ok([ann, bob].every((socket) => !socket.received.some(([event]) => event === "nobody")));
  await until(async () => [...(await all[0].adapter.allRooms())].sort(), [ann.id, bob.id, "44"].sort());
});

test("fetchSockets returns the current socket.data from every server", TIMEOUT, async (context) => {
  const plain = await (await all[1].node.rooms("/")).connect("plain", { packet() {} }, "its own");
  context.after(() => plain.disconnect());
  const setData = (data) => all.forEach(({ io }, at) => (io.of("/").sockets.get(sockets[at].id).data = data(at)));
  const fetchData = async (selection = emitter) =>
    Object.fromEntries((await selection.fetchSockets()).map(({ id, data }) => [id, data]));
  const [ann, bob] = sockets.map(({ id }) => id);
  const data = (at) => ({ at, bytes: Buffer.from([at]) });
  await until(async () => (await emitter.fetchSockets()).length, 3);
  setData(data);
  assert.deepEqual(await fetchData(), { [ann]: data(0), [bob]: data(1), plain: "its own" });
  assert.deepEqual(await fetchData(emitter.except([ann, "plain"])), { [bob]: data(1) });
  setData(() => ({ unserializable: 1n }));
  assert.deepEqual(await fetchData(emitter.except("plain")), { [ann]: {}, [bob]: {} });
  setData(() => ({}));
});

test("a reserved event name is rejected", TIMEOUT, async () => {
  await assert.rejects(emitter.emit("disconnect", "bye"), /"disconnect" is reserved/);
  await assert.rejects(emitter.serverSideEmit("connection", {}), /"connection" is reserved/);
});

test("malformed messages from other applications do not crash a server", TIMEOUT, async () => {
  const { presence } = all[0].node;
  const rooms = await all[0].node.rooms("/");
  const envelope = (type, data) => JSON.stringify(["life", 1, { uid: "nobody", nsp: "/", type, data }]);
  const opts = { rooms: [], except: [], flags: {} };
  const garbage = [
    "no JSON",
    "7",
    "[]",
    "\0\0",
    `["life",1,{}]`,
    envelope(3, {}),
    envelope(3, { opts, packet: {} }),
    envelope(3, { opts, packet: { type: 2, data: ["disconnect"] } }),
    envelope(4, { opts }),
    envelope(6, {}),
    envelope(7, { opts: {} }),
    envelope(9, { packet: ["error", "unhandled"] }),
    envelope(9, { packet: ["connection", {}] }),
    envelope(99, {}),
    envelope("missed", {}),
    envelope("greeting", {}),
  ];
  for (const message of garbage) {
    assert.ok((await presence.publish("headcount:socket.io:/:b", message)) > 0, "the server is subscribed");
    assert.ok(
      (await presence.publish('headcount:socket.io:emitted:"socket.io"/', message)) > 0,
      "the servers are subscribed",
    );
    await rooms.broadcast(message);
  }
  for (const event of ["disconnect", "connect", "newListener"]) await rooms.broadcast(JSON.stringify([event]));
  all[0].io.emit("after all");
  for (const socket of sockets) await received(socket, "after all");
  await until(() => warnings.some((warning) => /"disconnect" is reserved/.test(warning)));
});

test("unusual room names and recovery offsets do not crash a server", TIMEOUT, async () => {
  const names = [
    "",
    "zero\0byte",
    "long".repeat(1000),
    null,
    true,
    [],
    {},
    { toString: 1, valueOf: 1 },
    0.5,
    -1,
    "1e3",
    "__proto__",
  ];
  const [ann] = sockets;
  for (const name of names) {
    await join(ann, name);
    ann.emit("say", name, "to a strange room", name);
    ann.emit("leave", name);
  }
  const sessions = [
    ["x", "y"],
    ["\0", "a 1,a 2,,, "],
    ["long".repeat(1000), "life 9e99"],
    ["x", ""],
    [7, {}],
  ];
  for (const [pid, offset] of sessions) {
    const back = await client(all[1], "/", { auth: { pid, offset } });
    assert.equal(back.recovered, false);
    back.close();
  }
  for (const { io } of all) io.emit("still here");
  for (const socket of sockets)
    await until(() => socket.received.filter(([event]) => event === "still here").length === 2);
});

test("a reconnecting client receives the emitter's events that it missed", TIMEOUT, async () => {
  const socket = await client(all[0]);
  await join(socket, "away");
  await until(async () => (await emitter.to("away").fetchSockets()).length === 1);
  assert.equal(await emitter.to("away").emit("while away", 1), 1);
  assert.deepEqual(await received(socket, "while away"), [["while away", 1]]);
  await dropConnection(socket);
  await emitter.to("away").emit("while away", 2);
  await reconnect(socket, all[1]);
  await emitter.to("away").emit("while away", 3);
  await until(() => socket.received.some(([, number]) => number === 3));
  assert.equal(socket.recovered, true);
  assert.deepEqual(
    (await received(socket, "while away")).map(([, number]) => number),
    [1, 2, 3],
  );
});

test("an emitter connects to a node that starts later, and an ignored failure does not crash", TIMEOUT, async () => {
  await assert.rejects(Emitter.connect({}), { code: "BADOPTION" });
  const [port] = await freePorts(1);
  const connecting = Emitter.connect({ nodes: `127.0.0.1:${port}`, cluster: "late" });
  const node = await Node.start({ name: "late", cluster: "late", listen: `127.0.0.1:${port}`, joinTimeout: "1s" });
  const late = await connecting;
  late.close();
  void late.emit("news");
  await assert.rejects(late.emit("news"), { code: "CLOSED", message: "this emitter is not connected" });
  await node.leave();
});

test(
  "a server-side event that is not acknowledged fails with the message of Socket.IO's adapters",
  TIMEOUT,
  async () => {
    const asking = await startServer("asking", [], { requestsTimeout: 50 });
    await waitForPeers(asking, await startServer("silent", [asking]));
    await assert.rejects(asking.io.serverSideEmitWithAck("unanswered"), {
      message: "timeout reached: only 0 responses received out of 1",
    });
  },
);
