// A Socket.IO chat. A message reaches everyone in its room, on any process.
import { readFileSync } from "node:fs";
import { createServer } from "node:http";

import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

const [port, options] = process.argv.slice(2);
const node = await Node.start(JSON.parse(options));
await node.ready();

const page = readFileSync(new URL("page.html", import.meta.url));
const http = createServer((request, response) => response.setHeader("content-type", "text/html; charset=utf-8").end(page));
const io = new Server(http, { adapter: createAdapter(node) }); // this line connects the processes

io.on("connection", (socket) => {
  socket.emit("welcome", node.me().name);
  socket.on("join", async (room, name) => {
    for (const old of socket.data.room ? [socket.data.room] : []) socket.leave(old);
    Object.assign(socket.data, { room: String(room), name: String(name) });
    socket.join(socket.data.room);
    io.to(socket.data.room).emit("line", node.me().name, `${socket.data.name} is here`);
  });
  socket.on("say", (text) => io.to(socket.data.room ?? socket.id).emit("line", socket.data.name, String(text)));
  socket.on("who", async (ack) => ack((await io.in(socket.data.room ?? socket.id).fetchSockets()).map((other) => other.data.name).sort()));
});

http.listen(Number(port), "127.0.0.1", () => process.send("ready"));
process.once("SIGTERM", async () => {
  io.close();
  await node.leave();
  process.exit();
});
