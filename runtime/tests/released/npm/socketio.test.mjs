// The Socket.IO adapter and its emitter.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";

import { Emitter, createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

import { start, until } from "./support.mjs";

async function serve(t, node, key) {
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const io = new Server(listener, { adapter: createAdapter(node, { key, closeDelay: 0, requestsTimeout: 60_000 }) });
  t.after(() => io.close());
  return io;
}

/** Connects a client, and lists the news that it receives. */
async function enter(t, io) {
  const socket = connect(`http://127.0.0.1:${io.httpServer.address().port}`, { transports: ["websocket"], reconnection: false });
  t.after(() => socket.close());
  const news = [];
  socket.on("news", (text) => news.push(text));
  await once(socket, "connect");
  return { id: socket.id, news };
}

const serverCount = (io) => io.of("/").adapter.serverCount();

test("an application has its own sockets and packets, on all its servers", async (t) => {
  const first = await start(t);
  const second = await start(t, { seeds: [first.me().address] });
  const servers = [await serve(t, first, "shop"), await serve(t, second, "shop"), await serve(t, second, undefined)];
  const [ann, bob, cat] = await Promise.all(servers.map((io) => enter(t, io)));
  await until(async () => (await servers[0].allSockets()).size === 2);
  assert.deepEqual(await servers[0].allSockets(), new Set([ann.id, bob.id]));

  await until(async () => (await serverCount(servers[0])) === 2 && (await serverCount(servers[1])) === 2);
  const emitter = await Emitter.connect({ nodes: [first.me().address], application: "shop" });
  t.after(() => emitter.close());
  await emitter.emit("news", "sale");
  await until(() => ann.news.length > 0 && bob.news.length > 0);
  servers[2].emit("news", "tick");
  await until(() => cat.news.length > 0);
  assert.deepEqual([ann.news, bob.news, cat.news], [["sale"], ["sale"], ["tick"]]);
});
