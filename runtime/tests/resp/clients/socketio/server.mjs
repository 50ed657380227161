// A Socket.IO server with its standard Redis adapter, unaware that it is connected to a headcount node.
import { once } from "node:events";
import { createServer } from "node:http";

import { createAdapter, createShardedAdapter } from "@socket.io/redis-adapter";
import { Server } from "socket.io";

import { serveCommands } from "../child.mjs";
import { HUNG_MS } from "../until.mjs";
import { connect } from "./libraries.mjs";

const { name, adapter, library, node } = JSON.parse(process.argv[2]);
const [publisher, subscriber] = [await connect[library](node), await connect[library](node)];
const http = createServer();
const create = { classic: createAdapter, sharded: createShardedAdapter }[adapter];
const io = new Server(http, {
  adapter: create(publisher, subscriber, { requestsTimeout: HUNG_MS }),
  pingTimeout: HUNG_MS,
  connectTimeout: HUNG_MS,
});

/** The adapter does not wait for its subscriptions. A PING is answered after them. */
const subscribed = () => subscriber.ping();

io.on("connection", async (socket) => {
  const { guest, rooms } = socket.handshake.auth;
  socket.data.guest = guest;
  socket.join(rooms);
  await subscribed();
  socket.emit("welcome");
});
io.on("roll call", (text, acknowledge) => acknowledge(`${name} heard ${text}`));

await subscribed();
await once(http.listen(0, "127.0.0.1"), "listening");

const commands = {
  say: (text, { to = [], except = [] }) => io.to(to).except(except).emit("said", text),
  sayBytes: (bytes) => io.emit("said", Buffer.from(bytes)),
  guests: async (to = []) => (await io.in(to).fetchSockets()).map(({ data }) => data.guest).sort(),
  rollCall: async (text) => (await io.serverSideEmitWithAck("roll call", text)).sort(),
  servers: () => io.sockets.adapter.serverCount(),
};

serveCommands(commands, { url: `http://127.0.0.1:${http.address().port}` });
