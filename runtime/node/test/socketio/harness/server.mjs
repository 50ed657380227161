// A Socket.IO server process, controlled by commands from its parent.
import { createServer } from "node:http";

import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { createClient } from "redis";
import { Server } from "socket.io";

import { serveCommands } from "../../harness/child.mjs";
import { HUNG_MS } from "../../harness/processes.mjs";
import { waitForDisconnect } from "./servers.mjs";
import { SERVER_OPTIONS } from "./timeouts.mjs";

const { node: options, redis, key, io: overrides } = JSON.parse(process.argv[2]);
const node = await Node.start(options);
await node.ready();

const adapterOptions = { requestsTimeout: HUNG_MS, key };

async function overRedis(port) {
  const clients = [1, 2].map(() =>
    createClient({ url: `redis://127.0.0.1:${port}`, commandOptions: { timeout: HUNG_MS } }),
  );
  await Promise.all(clients.map((client) => client.connect()));
  return createRedisAdapter(...clients, adapterOptions);
}

const notes = [];
const http = createServer();
const io = new Server(http, {
  adapter: redis ? await overRedis(redis) : createAdapter(node, adapterOptions),
  ...SERVER_OPTIONS,
  ...overrides,
});

io.on("connection", (socket) => {
  socket.on("join", (room, done) => {
    socket.join(room);
    done();
  });
  socket.on("say", (room, ...args) => socket.to(room).emit("said", ...args));
  socket.on("farewell", () => {
    io.to(socket.id).emit("goodbye");
    socket.disconnect();
  });
  socket.on("who", (ack) => ack(node.me().name));
});
io.on("note", (text, ack) => {
  notes.push(text);
  ack?.();
});
io.on("ask", (text, ack) => ack(`${node.me().name} heard ${text}`));

let losses = 0;
io.of("/").adapter.on("missed-packets", () => losses++);

const commands = {
  losses: () => losses,
  notes: () => notes,
  /** Chains method calls, such as `["to", "room"], ["emit", "event"]`. Only an array result is returned. */
  async io(...calls) {
    let value = io;
    for (const [method, ...args] of calls) value = await value[method](...args);
    return Array.isArray(value) ? value : null;
  },
  sockets: async (room) =>
    (await io.in(room).fetchSockets()).map((socket) => ({ id: socket.id, rooms: [...socket.rooms] })),
  servers: () => io.of("/").adapter.serverCount(),
  ask: (text) => io.serverSideEmitWithAck("ask", text),
  waitForDisconnect: (id) => waitForDisconnect(io, node, id),
  /** Connects a socket of `Rooms`, as a Rust server does, and notes the first argument of its events. */
  async connectPlain(namespace, id) {
    (await node.rooms(namespace)).connect(id, { packet: (text) => notes.push(JSON.parse(text)[1]) });
  },
  leave: () => node.leave(),
  async end() {
    await new Promise((resolve) => io.close(resolve));
    await node.leave();
  },
};

http.listen(0, "127.0.0.1", () => serveCommands(commands, { port: http.address().port, address: node.me().address }));
