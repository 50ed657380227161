// A Socket.IO server with its own adapter for Redis. Nothing here knows that the Redis is a node.
import { once } from "node:events";
import { createServer } from "node:http";

import { createAdapter, createShardedAdapter } from "@socket.io/redis-adapter";
import { Server } from "socket.io";

import { answer } from "../answer.mjs";
import { connect } from "./libraries.mjs";

const { name, adapter, library, node } = JSON.parse(process.argv[2]);
const [publisher, subscriber] = [await connect[library](node), await connect[library](node)];
const http = createServer();
const create = { classic: createAdapter, sharded: createShardedAdapter }[adapter];
const io = new Server(http, { adapter: create(publisher, subscriber) });

/** The adapter does not wait for its subscriptions. A PING is answered after them. */
const subscribed = () => subscriber.ping();

io.on("connection", async (socket) => {
  const { guest, rooms } = socket.handshake.auth;
  socket.data.guest = guest;
  socket.join(rooms);
  await subscribed();
  socket.emit("welcome");
});
io.on("roll call", (question, acknowledge) => acknowledge(`${name} heard ${question}`));

await subscribed();
await once(http.listen(0, "127.0.0.1"), "listening");

const orders = {
  say: (text, { to = [], except = [] }) => io.to(to).except(except).emit("said", text),
  sayBytes: (bytes) => io.emit("said", Buffer.from(bytes)),
  guests: async (to = []) => (await io.in(to).fetchSockets()).map(({ data }) => data.guest).sort(),
  rollCall: async (question) => (await io.serverSideEmitWithAck("roll call", question)).sort(),
  servers: () => io.sockets.adapter.serverCount(),
};

answer(orders, { url: `http://127.0.0.1:${http.address().port}` });
