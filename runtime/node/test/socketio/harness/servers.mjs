// Socket.IO servers in this process, so that tests can inspect them.
import { once } from "node:events";
import { createServer } from "node:http";
import { mock } from "node:test";
import { setImmediate } from "node:timers/promises";

import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

import { startNode, waitForReplication } from "../../harness/nodes.mjs";
import { HUNG_MS, until } from "../../harness/processes.mjs";
import { SERVER_OPTIONS, extendReplyTimeouts } from "./timeouts.mjs";

extendReplyTimeouts();

const ends = [];

/** Starts a server on a node. `connection` is called with each socket, and `create` makes the adapter. Other options go to Socket.IO. */
export async function startServerOn(
  node,
  {
    connection = () => {},
    requestsTimeout = HUNG_MS,
    toMembersOnly,
    key,
    closeDelay,
    create = createAdapter,
    ...options
  } = {},
) {
  const http = createServer();
  const io = new Server(http, {
    adapter: create(node, { requestsTimeout, toMembersOnly, key, closeDelay }),
    ...SERVER_OPTIONS,
    ...options,
  });
  io.on("connection", connection);
  http.listen(0, "127.0.0.1");
  await once(http, "listening");
  const end = () => io.close();
  ends.unshift(end);
  const losses = mock.fn();
  io.of("/").adapter.on("missed-packets", losses);
  return {
    io,
    node,
    end,
    losses: () => losses.mock.callCount(),
    port: http.address().port,
    adapter: io.of("/").adapter,
    waitForDisconnect: (id) => waitForDisconnect(io, node, id),
  };
}

/** Waits until a server has noticed that a socket is disconnected, and all nodes have what the server then stored. */
export async function waitForDisconnect(io, node, id) {
  await until(() => !io.of("/").sockets.has(id));
  await waitForReplication(node);
}

/** Starts a server on a new node, which uses the nodes of `peers` as seeds. */
export async function startServer(name, peers = [], { node: nodeOptions, ...options } = {}) {
  const node = await startNode(
    { name, ...nodeOptions },
    peers.map((peer) => peer.node),
  );
  ends.push(() => node.kill());
  return startServerOn(node, options);
}

/** Waits until these servers know each other. */
export async function waitForPeers(...servers) {
  for (const { adapter } of servers) await until(async () => (await adapter.serverCount()) === servers.length);
}

/** Waits until these servers know each other, and have received each other's earlier messages. */
export async function synchronize(...servers) {
  await waitForPeers(...servers);
  for (const { io } of servers) await io.fetchSockets();
}

/** Emits an event to all clients, and resolves with their acknowledgements. */
export function emitWithAck(io, ...event) {
  // Socket.IO's cluster adapter never clears one of this call's timers, which would keep the process running.
  const timers = mock.method(globalThis, "setTimeout");
  const answers = io.timeout(HUNG_MS).emitWithAck(...event);
  for (const { result } of timers.mock.calls) result.unref();
  timers.mock.restore();
  return answers;
}

/** Drops what a server sends to another while `send` runs. */
export async function dropMessages(from, to, send) {
  const { presence } = from.node;
  const dropping = ["publish", "publishTransient"]
    .filter((name) => presence[name])
    .map((name) => {
      const publish = presence[name].bind(presence);
      return mock.method(presence, name, async (topic, message) =>
        topic.endsWith(`:${to.adapter.uid}`) ? 0 : publish(topic, message),
      );
    });
  await send();
  // A batch is sent at the end of the event-loop turn.
  await setImmediate();
  for (const method of dropping) method.mock.restore();
}

/** Delays what a server sends to another, as a broken link does. Returns a function that delivers it. */
export function delayMessages(from, to) {
  const { presence } = from.node;
  const publish = presence.publish.bind(presence);
  const delayed = [];
  const delaying = mock.method(presence, "publish", async (topic, message) =>
    topic.endsWith(`:${to.adapter.uid}`) ? delayed.push([topic, message]) : publish(topic, message),
  );
  return () => {
    delaying.mock.restore();
    return Promise.all(delayed.map((call) => publish(...call)));
  };
}

/** Closes all servers, and kills their nodes, because leaving would wait for any node that a test has killed. */
export async function stopAll() {
  for (const end of ends.splice(0)) await end();
}
