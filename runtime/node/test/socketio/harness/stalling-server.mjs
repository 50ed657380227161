// A Socket.IO server process whose event loop its parent can block.
import { createServer } from "node:http";
import { setImmediate } from "node:timers";

import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

import { serveCommands } from "../../harness/child.mjs";
import { HUNG_MS } from "../../harness/processes.mjs";
import { SERVER_OPTIONS } from "./timeouts.mjs";

const options = JSON.parse(process.argv[2]);
const node = await Node.start(options);
await node.ready();
const http = createServer();
const io = new Server(http, { adapter: createAdapter(node), ...SERVER_OPTIONS });
io.on("connection", (socket) => (socket.data.server = options.name));

const commands = {
  servers: () => io.of("/").adapter.serverCount(),
  /** Blocks as soon as it has replied. The node has a thread of its own, and continues. */
  block: () => void setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, HUNG_MS)),
};

http.listen(0, "127.0.0.1", () => serveCommands(commands, { port: http.address().port, address: node.me().address }));
