// Socket.IO servers in child processes, and their clients.
import { once } from "node:events";

import { io as connect } from "socket.io-client";

import { start, until } from "../processes.mjs";

/** Starts a server with the headcount adapter, or with the Redis adapter if `redis` is a port. */
export const server = (name, seeds, { redis, ...io } = {}) =>
  start("socketio/server.mjs", { node: { name, listen: "127.0.0.1:0", seeds, detectionTime: "1s" }, redis, io });

const clients = [];

export async function client({ port }, namespace = "/", options = {}) {
  const socket = connect(`http://127.0.0.1:${port}${namespace}`, { transports: ["websocket"], reconnection: false, forceNew: true, ...options });
  clients.push(socket);
  socket.received = [];
  socket.onAny((...event) => socket.received.push(event));
  await once(socket, "connect");
  return socket;
}

/** Closes a client's transport, as a network failure would. */
export async function dropConnection(socket) {
  socket.io.engine.close();
  await until(() => !socket.connected);
}

/** Reconnects a client, to the same server or another. */
export async function reconnect(socket, { port }) {
  socket.io.uri = `http://127.0.0.1:${port}`;
  socket.connect();
  await once(socket, "connect");
}

export const closeAll = () => clients.forEach((socket) => socket.close());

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
