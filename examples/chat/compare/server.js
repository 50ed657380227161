// What `examples/chat` does, in Node with Socket.IO's own adapter over a Redis. Takes two ports: for clients, and of
// the Redis.
"use strict";
const { createAdapter } = require("@socket.io/redis-adapter");
const { createClient } = require("redis");
const { Server } = require("socket.io");

(async () => {
  const [port, redis] = process.argv.slice(2);
  const publisher = createClient({ url: `redis://127.0.0.1:${redis}` });
  const subscriber = publisher.duplicate();
  await Promise.all([publisher.connect(), subscriber.connect()]);

  const io = new Server({ adapter: createAdapter(publisher, subscriber) });
  io.on("connection", (socket) => {
    const { name, room } = socket.handshake.auth;
    socket.join(room);
    socket.to(room).emit("notice", `${name} joined`);
    socket.on("say", (text) => io.to(room).emit("line", { name, text }));
    socket.on("disconnect", () => socket.to(room).emit("notice", `${name} left`));
  });
  io.listen(Number(port));
  console.log("open");
})();
