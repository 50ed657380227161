// Two Socket.IO servers for the bundlers. A client of one prints the other's broadcast.
import { once } from "node:events";
import { createServer } from "node:http";
import { setInterval } from "node:timers";

import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

async function startServer(seeds) {
  const node = await Node.start({ ...JSON.parse(process.argv[2]), seeds });
  await node.ready();
  const http = createServer();
  const io = new Server(http, { adapter: createAdapter(node), serveClient: false });
  await once(http.listen(0, "127.0.0.1"), "listening");
  return { io, address: node.me().address, port: http.address().port };
}

async function main() {
  const first = await startServer([]);
  const second = await startServer([first.address]);
  connect(`http://127.0.0.1:${second.port}`, { transports: ["websocket"] }).on("news", (text) => {
    console.log(text);
    process.exit();
  });
  setInterval(() => first.io.emit("news", "received"), 50);
}

void main();
