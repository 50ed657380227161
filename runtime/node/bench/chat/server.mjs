// A chat server. A player enters a room, sees who arrives and leaves, and sends lines to all who are there.
import { once } from "node:events";
import { createServer } from "node:http";

import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { WebSocketServer } from "ws";

import { serve } from "../processes.mjs";

const connectTwice = (port) => [new Redis(port, "127.0.0.1"), new Redis(port, "127.0.0.1")];

function serveSocketIo(http, adapter) {
  const io = new Server(http, { adapter });
  io.on("connection", (socket) => {
    const { room, name } = socket.handshake.query;
    socket.join(room);
    socket.to(room).emit("arrived", name);
    socket.on("chat", (text) => io.to(room).emit("chat", { name, text }));
    socket.on("disconnect", () => io.to(room).emit("gone", name));
    socket.emit("welcome");
  });
}

/** A server subscribes to a room once, for all its players. */
function serveWebSockets(http, store) {
  const rooms = new Map();
  const open = (room) => {
    const sockets = new Set();
    const subscribed = store.subscribe(room, (text) => {
      for (const socket of sockets) socket.send(text);
    });
    return rooms.set(room, { sockets, subscribed }).get(room);
  };
  new WebSocketServer({ server: http }).on("connection", async (socket, request) => {
    const query = new URL(request.url, "ws://localhost").searchParams;
    const [room, name] = [query.get("room"), query.get("name")];
    const { sockets, subscribed } = rooms.get(room) ?? open(room);
    await subscribed;
    const { players, leave } = await store.enter(room, name);
    sockets.add(socket);
    socket.on("message", (text) => store.publish(room, { name, text: text.toString() }));
    socket.on("close", () => {
      sockets.delete(socket);
      leave();
    });
    socket.send(JSON.stringify({ welcome: players }));
  });
}

function headcountStore(node) {
  return {
    async subscribe(room, send) {
      await node.channel(room).subscribe((line) => send(JSON.stringify(line)));
      await node.roster(room).watch(({ arrived, gone }) => send(JSON.stringify({ arrived, gone })));
    },
    publish: (room, line) => node.channel(room).publish(line),
    async enter(room, name) {
      const roster = node.roster(room);
      const session = await roster.track(name, null);
      return { players: Object.keys(await roster.list()), leave: () => session.end() };
    },
  };
}

/** A set for each room. Unlike `track`, it keeps a crashed server's players. */
function redisStore(redis, subscriber) {
  const senders = new Map();
  subscriber.on("message", (room, text) => senders.get(room)(text));
  const announce = (room, arrived, gone) => redis.pipeline().publish(room, JSON.stringify({ arrived, gone }));
  return {
    subscribe(room, send) {
      senders.set(room, send);
      return subscriber.subscribe(room);
    },
    publish: (room, line) => redis.publish(room, JSON.stringify(line)),
    async enter(room, name) {
      const [, , [, players]] = await announce(room, [name], []).sadd(room, name).smembers(room).exec();
      return { players, leave: () => announce(room, [], [name]).srem(room, name).exec() };
    },
  };
}

serve({
  async start({ protocol, redisPort, seeds }) {
    const node = redisPort ? undefined : await Node.start({ listen: "127.0.0.1:0", seeds });
    await node?.ready();
    const http = createServer();
    if (protocol === "ws") serveWebSockets(http, node ? headcountStore(node) : redisStore(...connectTwice(redisPort)));
    else serveSocketIo(http, node ? createAdapter(node) : createRedisAdapter(...connectTwice(redisPort)));
    await once(http.listen(0, "127.0.0.1"), "listening");
    return { port: http.address().port, address: node?.me().address };
  },
});
