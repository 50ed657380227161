// Socket.IO servers in child processes, and their clients.
import { io as connect } from "socket.io-client";

import { nodeOptions } from "../../harness/nodes.mjs";
import { HUNG_MS, start, until } from "../../harness/processes.mjs";

/** Starts a server with the headcount adapter, or with the Redis adapter if `redis` is a port. */
export async function server(name, seeds, { redis, node, key, ...io } = {}) {
  const started = await start("socketio/harness/server.mjs", {
    node: nodeOptions({ name, seeds, ...node }),
    redis,
    key,
    io,
  });
  return { ...started, waitForDisconnect: (id) => started.ask("waitForDisconnect", id) };
}

const clients = [];

export async function client(server, namespace = "/", options = {}) {
  const defaults = { transports: ["websocket"], reconnection: false, forceNew: true, timeout: HUNG_MS };
  const socket = connect(`http://127.0.0.1:${server.port}${namespace}`, { ...defaults, ...options });
  clients.push(socket);
  socket.server = server;
  socket.received = [];
  socket.onAny((...event) => socket.received.push(event));
  await connected(socket);
  return socket;
}

/** Waits until a connecting client is connected. Rejects if it fails to connect. */
export const connected = (socket) =>
  new Promise((resolve, reject) => socket.once("connect", resolve).once("connect_error", reject));

/** Closes a client's transport, as a network failure would, and waits until every server can restore its session. */
export async function dropConnection(socket) {
  const { id } = socket;
  socket.io.engine.close();
  await until(() => !socket.connected);
  await socket.server.waitForDisconnect(id);
}

/** Reconnects a client, to the same server or another. */
export async function reconnect(socket, server) {
  socket.server = server;
  socket.io.uri = `http://127.0.0.1:${server.port}`;
  await connected(socket.connect());
}

export const closeAll = () => clients.splice(0).forEach((socket) => socket.close());

/** The first argument of each `news` event that a client has received. */
export const news = (socket) => socket.received.filter(([event]) => event === "news").map(([, value]) => value);

export const range = (length) => Array.from({ length }, (_, index) => index);

export const join = (socket, room) => socket.emitWithAck("join", room);

/** Starts three servers and waits until they have discovered each other. */
export async function startThreeServers(options) {
  const a = await server("a", [], options);
  const all = [a, ...(await Promise.all(["b", "c"].map((name) => server(name, [a.address], options))))];
  for (const one of all) await until(async () => (await one.ask("servers")) === 3);
  return all;
}

/** Waits until all servers know how many sockets are in a room. */
export async function waitForRoomSize(all, room, count) {
  for (const one of all) await until(async () => (await one.ask("sockets", room)).length === count);
}
