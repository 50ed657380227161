// Connection state recovery for clients whose last event is older than the servers to which they reconnect.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { decode, encode } from "../../dist/socketio/protocol/codec.js";
import { PacketLog } from "../../dist/socketio/recovery/packet-log.js";
import { SentOffsets } from "../../dist/socketio/recovery/sent-offsets.js";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { client, closeAll, dropConnection, news, range, reconnect } from "./harness/cluster.mjs";
import { startServer, stopAll, synchronize } from "./harness/servers.mjs";

const recovery = { connectionStateRecovery: {}, closeDelay: 0 };

afterEach(async () => {
  closeAll();
  await stopAll();
});

/** Starts a server with a client that has received one event. */
async function startWithClient() {
  const server = await startServer("first", [], recovery);
  const socket = await client(server);
  server.io.emit("news", 0);
  await until(() => news(socket), [0]);
  return { server, socket };
}

/** Replaces a server that has been busy with other rooms, and moves its client. `whileAway` precedes the reconnect. */
async function deploy(socket, name, whileAway = () => {}) {
  const { server } = socket;
  server.io.to("busy").emit("news", "unwanted");
  const next = await startServer(name, [server], recovery);
  await synchronize(server, next);
  await dropConnection(socket);
  await server.end();
  await server.node.leave();
  whileAway(next);
  await reconnect(socket, next);
}

test("a quiet client keeps its session through several deploys, with and without a replay", TIMEOUT, async () => {
  const { socket } = await startWithClient();
  const { id } = socket;
  await deploy(socket, "second");
  await deploy(socket, "third", ({ io }) => io.emit("news", 1));
  await until(() => !socket.recovered || news(socket).includes(1));
  await deploy(socket, "fourth");
  assert.deepEqual([socket.recovered, socket.id, news(socket)], [true, id, [0, 1]]);
});

test("a quiet client keeps its session if its last event was local, or volatile and dropped", TIMEOUT, async () => {
  const { server, socket } = await startWithClient();
  server.io.to("busy").emit("news", "unwanted");
  server.io.local.emit("news", 1);
  await until(() => news(socket), [0, 1]);
  await deploy(socket, "second");
  assert.equal(socket.recovered, true);
  const { io } = socket.server;
  io.emit("news", 2);
  io.to("busy").emit("news", "unwanted");
  // The transport is still writing the first packet.
  io.volatile.emit("news", "volatile");
  await until(() => news(socket).includes(2));
  await deploy(socket, "third");
  assert.equal(socket.recovered, true);
});

test(
  "a client that did not receive its last event gets a new session if no server has it",
  TIMEOUT,
  async (context) => {
    const { server, socket } = await startWithClient();
    context.mock.method(server.io.of("/").sockets.get(socket.id).client, "writeToEngine", () => {});
    server.io.emit("news", 1);
    await deploy(socket, "second");
    assert.deepEqual([socket.recovered, news(socket)], [false, [0]]);
  },
);

test("a client that did not receive a replay gets it again", TIMEOUT, async (context) => {
  const { server, socket } = await startWithClient();
  await dropConnection(socket);
  server.io.emit("news", 1);
  const deaf = context.mock.method(socket, "onevent", () => {});
  await reconnect(socket, server);
  await dropConnection(socket);
  deaf.mock.restore();
  await reconnect(socket, server);
  await until(() => news(socket), [0, 1]);
});

test("an offset proves nothing once the client's server has passed over packets", () => {
  const omissions = {
    "a gap in a sender's packets": (log) => log.observe("sender", 3, 0),
    "a sender that only another server knew": (log) => log.mergeOffset("stranger 1", false),
    "the last packets of a departed sender": (log) => log.mergeDeparted("sender 2", new Set()),
  };
  for (const [name, omit] of Object.entries(omissions)) {
    const log = new PacketLog(60_000, "own");
    const sent = new SentOffsets(log);
    const offset = log.append("sender", 1, { rooms: new Set() }, Buffer.alloc(0));
    sent.record("client", offset, true);
    assert.deepEqual(sent.of("client"), [offset]);
    omit(log);
    assert.deepEqual(sent.of("client"), [], name);
  }
});

test("a stored session is restored without its optional fields", TIMEOUT, async () => {
  const { server, socket } = await startWithClient();
  const { presence } = server.node;
  // In the reverse order of their introduction.
  const optional = ["sent", "application", "received", "stays"];
  for (let count = 1; count <= optional.length; count++) {
    await dropConnection(socket);
    const key = `headcount:socket.io:session:/:${socket._pid}`;
    const session = decode(await presence.raw().get(key));
    for (const field of optional.slice(0, count)) delete session[field];
    await presence.set(key, encode(session));
    server.io.emit("news", count);
    await reconnect(socket, server);
    assert.equal(socket.recovered, true);
    await until(() => news(socket), range(count + 1));
  }
});
