// A Socket.IO server process that executes the calls of a random program, on either adapter.
import { createServer } from "node:http";
import { setImmediate } from "node:timers/promises";
import { inspect } from "node:util";

import { Server } from "socket.io";

import { serveCommands } from "../../harness/child.mjs";
import { HUNG_MS } from "../../harness/processes.mjs";
import { SERVER_OPTIONS, extendReplyTimeouts } from "../harness/timeouts.mjs";
import { NAMESPACES, VALUES } from "./comparison-program.mjs";

const { name, redis, node: nodeOptions, io: options } = JSON.parse(process.argv[2]);
const adapterOptions = { key: "compared", requestsTimeout: HUNG_MS };

async function overRedis() {
  const [{ createAdapter }, { createClient }] = [await import("@socket.io/redis-adapter"), await import("redis")];
  // By default, a command that waits through a pause times out, and ends the process.
  const clientOptions = { url: `redis://127.0.0.1:${redis}`, commandOptions: { timeout: HUNG_MS } };
  const clients = await Promise.all([1, 2].map(() => createClient(clientOptions).connect()));
  // Nothing tells the Redis adapter's user when the last handler has run.
  const stop = () => Promise.all(handlers).then(() => Promise.all(clients.map((client) => client.close())));
  return { adapter: createAdapter(...clients, adapterOptions), stop };
}

async function overHeadcount() {
  const [{ Node }, { createAdapter }] = [await import("headcount"), await import("headcount/socket.io")];
  extendReplyTimeouts();
  const node = await Node.start({ ...nodeOptions, name });
  await node.ready();
  return { adapter: createAdapter(node, adapterOptions), stop: () => node.leave(), address: node.me().address };
}

// The programs use room names that the cluster rejects.
process
  .removeAllListeners("warning")
  .on("warning", (warning) => /only by Node.js servers/.test(warning.message) || console.error(warning));

const [handlers, notes] = [[], []];
const { adapter, stop, address } = await (redis ? overRedis() : overHeadcount());
const http = createServer();
const io = new Server(http, { adapter, ...SERVER_OPTIONS, ...options });
const describe = (value) => inspect(value, { depth: null, maxStringLength: 100, breakLength: Infinity });

for (const namespace of NAMESPACES.map((path) => io.of(path))) {
  namespace.on("connection", (socket) => {
    const { label } = socket.handshake.auth;
    socket.data = { label, since: 0 };
    socket.join([`client ${label}`, `on ${name}`]);
    socket.on("disconnect", (reason) => {
      if (reason !== "server shutting down") return;
      socket.broadcast.emit("leaving", name, label);
      handlers.push(setImmediate().then(() => socket.broadcast.emit("left", name, label)));
    });
  });
  namespace.on("note", (...args) => notes.push(describe([namespace.name, ...args])));
  namespace.on("echo", (...args) => args.pop()([name, ...args]));
}

async function execute({ namespace, modifiers, method, args, times }) {
  let target = io.of(namespace);
  for (const [modifier, ...values] of modifiers)
    target = values.length > 0 ? target[modifier](...values) : target[modifier];
  const values = args.map((arg) => (arg?.value === undefined ? arg : VALUES[arg.value]));
  for (let number = 0; number < times; number++) target[method](...values, number);
  const result = await target[method](...values);
  if (!Array.isArray(result)) return null;
  const details = ({ id, data, rooms, handshake }) => [
    data,
    [...rooms].filter((room) => room !== id),
    handshake.auth.label,
  ];
  return result.map((item) => describe(method === "fetchSockets" ? details(item) : item)).sort();
}

const commands = {
  /** Makes all calls at once, and resolves with their results. */
  execute: (calls) => Promise.all(calls.map(execute)),
  servers: () => Promise.all(NAMESPACES.map((path) => io.of(path).adapter.serverCount())),
  notes: () => notes.splice(0),
  /** Sends a last packet once all servers have executed this server's earlier calls. */
  async barrier(number) {
    for (const path of NAMESPACES) await io.of(path).serverSideEmitWithAck("echo");
    for (const path of NAMESPACES) io.of(path).emit("barrier", number);
  },
  async end() {
    await io.close();
    await stop();
  },
};

http.listen(0, "127.0.0.1", () => serveCommands(commands, { port: http.address().port, address }));
