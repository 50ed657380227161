// Batches of broadcasts: what they save, and that they change neither order nor content.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { TIMEOUT, until } from "../../harness/processes.mjs";
import { nextWarning } from "../../harness/warnings.mjs";
import { client, closeAll, news, range } from "../harness/cluster.mjs";
import { startServer, stopAll, synchronize } from "../harness/servers.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

async function startPair(options) {
  const sender = await startServer("sender", [], options);
  const receiver = await startServer("receiver", [sender], { ...options, connection: (socket) => socket.join(7) });
  await synchronize(sender, receiver);
  return { sender, receiver, socket: await client(receiver) };
}

test(
  "a single broadcast is sent at once, a burst shares a message, and only packets for local rooms are decoded",
  TIMEOUT,
  async (context) => {
    const { sender, socket } = await startPair();
    const publish = context.mock.method(sender.node.presence, "publish");
    const parse = context.mock.method(JSON, "parse");
    const callsWith = ({ mock }, text) => mock.calls.filter((call) => call.arguments.join().includes(text)).length;
    const state = { number: 0 };
    sender.io.emit("news", state);
    assert.equal(callsWith(publish, "news"), 1);
    while (++state.number < 50) {
      sender.io.to("empty").emit("unwanted");
      sender.io.to(["empty", "7"]).emit("news", state);
    }
    await until(() => news(socket).map(({ number }) => number), range(50));
    assert.deepEqual([callsWith(publish, "news"), callsWith(parse, "unwanted")], [2, 0]);
  },
);

test("broadcasts stay in order with room changes and disconnects", TIMEOUT, async () => {
  const {
    sender: { io },
    socket,
  } = await startPair();
  for (const number of range(5)) {
    io.to("red").emit("news", "outside");
    io.socketsJoin("red");
    io.to("red").emit("news", number);
    io.socketsLeave("red");
  }
  io.emit("news", 5);
  io.disconnectSockets();
  await until(() => !socket.connected);
  assert.deepEqual(news(socket), range(6));
});

test("a batch is split to fit max_message_bytes", TIMEOUT, async () => {
  const { sender, receiver, socket } = await startPair({ node: { limits: { maxMessageBytes: 1000 } } });
  // With this room, a packet fits only without a batch header.
  for (const number of range(50)) sender.io.to([7, "x".repeat(number % 10 === 5 ? 600 : 1)]).emit("news", number);
  await until(() => news(socket), range(50));
  assert.equal(receiver.losses(), 0);
});

test("a single broadcast keeps any text, and binary data that looks like text", TIMEOUT, async () => {
  const { sender, socket } = await startPair();
  const values = [
    "\ufeffпривет 🎲",
    "\ud83c",
    "é".repeat(300),
    "é".repeat(3000),
    Buffer.from("[text]"),
    Buffer.of(255),
  ];
  for (const [index, value] of values.entries()) {
    sender.io.to(7).emit("news", value);
    await until(() => news(socket), values.slice(0, index + 1));
  }
});

test("max_message_bytes counts bytes, not characters", TIMEOUT, async (context) => {
  const { sender, receiver, socket } = await startPair({ node: { limits: { maxMessageBytes: 1000 } } });
  const warn = context.mock.method(process, "emitWarning", () => {});
  for (const text of ["界".repeat(400), "界".repeat(200)]) sender.io.to(7).emit("news", text);
  await until(() => news(socket), ["界".repeat(200)]);
  assert.match(warn.mock.calls[0].arguments[0], /over the limit of 1000/);
  assert.equal(receiver.losses(), 0);
});

test("a room name that the cluster rejects does not keep a socket out of its other rooms", TIMEOUT, async (context) => {
  const { sender, receiver } = await startPair();
  const warn = context.mock.method(process, "emitWarning", () => {});
  const [socket] = receiver.io.of("/").sockets.values();
  socket.join(["before", "a\0b", "after"]);
  const isListed = async (room) => (await sender.adapter.allRooms()).has(room);
  await until(async () => (await isListed("before")) && isListed("after"));
  assert.equal(warn.mock.callCount(), 1);
});

for (const [name, stop] of Object.entries({
  "the server closes": ({ end }) => end(),
  "the node leaves": ({ node }) => node.leave(),
})) {
  test(`the last batch is sent before ${name}`, TIMEOUT, async () => {
    const { sender, socket } = await startPair();
    for (const number of range(5)) sender.io.emit("news", number);
    await stop(sender);
    await until(() => news(socket), range(5));
  });
}

test("a burst also reaches the sockets of a node without an adapter", TIMEOUT, async () => {
  const { sender, receiver } = await startPair();
  const rooms = await receiver.node.rooms("/other");
  const received = [];
  rooms.connect("plain", { packet: (text) => received.push(JSON.parse(text)[1]) }).join("red");
  const namespace = sender.io.of("/other");
  await until(async () => (await namespace.adapter.allRooms()).has("red"));
  for (const number of range(5)) namespace.to("red").emit("news", number);
  await until(() => received, range(5));
});

test("a malformed batch is ignored with a warning", TIMEOUT, async () => {
  const { sender, socket } = await startPair();
  for (const text of ["", "null\n", '["run",[[0,1]]]\n', '["run",[[0,1,99,[]]]]\nshort']) {
    const warned = nextWarning(/malformed server message/);
    await sender.node.presence.publish("headcount:socket.io:/:receiver", `\x01${text}`);
    await warned;
  }
  sender.io.emit("news", 0);
  await until(() => news(socket), [0]);
});
