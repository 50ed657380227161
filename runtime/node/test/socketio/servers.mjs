// Socket.IO servers in this process, so that tests can inspect them.
import { once } from "node:events";
import { createServer } from "node:http";

import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

import { until } from "../processes.mjs";

const ends = [];

/** Starts a server on a node. `connection` is called with each socket; other options go to Socket.IO. */
export async function startServerOn(node, { connection = () => {}, ...options } = {}) {
  const http = createServer();
  const io = new Server(http, { adapter: createAdapter(node), ...options });
  io.on("connection", connection);
  http.listen(0, "127.0.0.1");
  await once(http, "listening");
  const end = () => io.close();
  ends.unshift(end);
  return { io, node, end, port: http.address().port, adapter: io.of("/").adapter };
}

/** Starts a server on a new node, which uses the nodes of `peers` as seeds. */
export async function startServer(name, peers = [], options = {}) {
  const seeds = peers.map(({ node }) => node.me().address);
  const node = await Node.start({ name, listen: "127.0.0.1:0", seeds, detectionTime: "1s" });
  ends.push(() => node.leave());
  await node.ready();
  return startServerOn(node, options);
}

/** Waits until these servers know each other. */
export async function waitForPeers(...servers) {
  for (const { adapter } of servers) await until(async () => (await adapter.serverCount()) === servers.length);
}

export async function stopAll() {
  for (const end of ends.splice(0)) await end();
}
