// A Colyseus server in the test's own process, and clients of it. It runs on Colyseus 0.17 and 0.18.
import { after } from "node:test";

import { ClientState, Server, matchMaker } from "@colyseus/core";
import { Schema, type } from "@colyseus/schema";
import { Client } from "@colyseus/sdk";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, forwardWebSockets, saveRoom } from "headcount/colyseus";

import { nodeOptions } from "../../harness/nodes.mjs";
import { until } from "../../harness/processes.mjs";

// The SDK reports each reconnection attempt.
console.info = () => {};

export const warnings = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));

const presence = new HeadcountPresence(nodeOptions({ detectionTime: "20s", limits: { maxValueBytes: "1MiB" } }));
export const server = new Server({
  greet: false,
  gracefullyShutdown: false,
  transport: new WebSocketTransport({ pingMaxRetries: 100 }),
  presence,
  driver: new HeadcountDriver(presence),
});
await forwardWebSockets(server, { timeout: 120_000 });
await server.listen(0, "127.0.0.1");

export const node = await presence.node;
export const sdk = new Client(`http://127.0.0.1:${server.transport.server.address().port}`);

const clients = [];
let definitions = 0;

after(async () => {
  for (const client of clients) client.reconnection.maxRetries = 0;
  await server.gracefullyShutdown(false);
});

/** Returns a schema class with these field types. */
export function schemaClass(fields, base = Schema, name = "") {
  const defined = Object.defineProperty(class extends base {}, "name", { value: name });
  for (const [field, fieldType] of Object.entries(fields)) type(fieldType)(defined.prototype, field);
  return defined;
}

/** Defines a durable room type, or deploys a new version of one. Returns its name. */
export function define(roomClass, options = {}, name = `type${definitions++}`) {
  server.define(
    name,
    durable(roomClass, {
      matchMaker,
      reconnectionTimeout: 300_000,
      handoverTimeout: 60_000,
      hookTimeout: 60_000,
      ...options,
    }),
  );
  return name;
}

/** Creates a room of a new type. */
export async function create(roomClass, options) {
  const { roomId } = await matchMaker.createRoom(define(roomClass, options), {});
  return matchMaker.getLocalRoomById(roomId);
}

/** Resolves with the room that has replaced this one, once it is listed. */
export async function successorOf(room) {
  await until(() => (matchMaker.getLocalRoomById(room.roomId) ?? room) !== room);
  return matchMaker.getLocalRoomById(room.roomId);
}

/** Makes a room return to its last snapshot, as a crash does. Resolves with its successor. */
export async function crash(room) {
  room.clock.setTimeout(() => {
    throw new Error("a crash");
  }, 0);
  const successor = await successorOf(room);
  // It is listed shortly before it runs.
  await until(() =>
    saveRoom(successor).then(
      () => true,
      () => false,
    ),
  );
  return successor;
}

/** Returns a promise `passed`, and the function `open` that resolves it. */
export function gate() {
  let open;
  return { passed: new Promise((resolve) => (open = resolve)), open };
}

/** Makes a client reconnect at once, and note its events. */
export async function track(joining) {
  const client = await joining;
  clients.push(client);
  Object.assign(client.reconnection, { minUptime: 0, delay: 5, minDelay: 5, maxDelay: 100, maxRetries: 1_000 });
  client.received = [];
  client.onMessage("*", (type, message) => client.received.push([type, message]));
  client.onError(() => {});
  client.onLeave((code, reason) => (client.left = { code, reason }));
  return client;
}

export async function join(room, options) {
  const client = await track(sdk.joinById(room.roomId, options));
  await until(() => connectionOf(room, client));
  return client;
}

/** Returns the server's side of a client, once it has been sent the state. */
export const connectionOf = (room, { sessionId }) =>
  room.clients.find((client) => client.sessionId === sessionId && client.state === ClientState.JOINED);

/** Resolves once a client is connected to a room and has received all that it has sent, or has left. */
export async function settle(room, client) {
  await until(() => client.left || connectionOf(room, client));
  if (client.left) return;
  const mark = `mark ${client.received.length}`;
  room.broadcastPatch();
  connectionOf(room, client).send(mark);
  await until(() => client.received.some(([type]) => type === mark));
}

/** The warnings about what a room's type would lose. */
export const lossesOf = (room) =>
  warnings.filter((warning) => warning.startsWith(`the durable room "${room.roomName}" loses`));

/** Keeps a client from reconnecting, until the returned function is called. */
export function keepAway({ connection }) {
  let attempt;
  connection.reconnect = (...args) => (attempt = args);
  return () => {
    delete connection.reconnect;
    if (attempt) connection.reconnect(...attempt);
  };
}

/** Breaks a client's connection, and waits until the room has noticed. The returned function lets it reconnect. */
export async function drop(room, client) {
  const comeBack = keepAway(client);
  connectionOf(room, client).ref.terminate();
  await until(() => !connectionOf(room, client));
  return comeBack;
}
