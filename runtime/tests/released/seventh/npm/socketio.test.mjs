// Socket.IO applications, and `records.json`, which `write` made under the release fbc877f1 (0.1.6). Never write it anew.
//
// It has the entries of a server of the application "shop" on the node "old". They are ephemeral, so no data file has
// them, but the servers of a later release read them during an upgrade.
import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { test } from "node:test";

import { Emitter, createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

import { start, until } from "./support.mjs";

const FILE = new URL("records.json", import.meta.url);
const SERVERS = "headcount:socket.io:servers:/";
const RECORDS = "headcount:socket.io:records:1:/";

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

export async function write(t) {
  const node = await start(t, { name: "old" });
  await serve(t, node, "shop");
  await until(() => node.presence.scard(SERVERS));
  const entries = { [SERVERS]: await node.presence.smembers(SERVERS), [RECORDS]: await node.presence.hgetall(RECORDS) };
  fs.writeFileSync(FILE, `${JSON.stringify(entries, null, 2)}\n`);
}

test("a server of the release counts only in its own application", async (t) => {
  const entries = JSON.parse(fs.readFileSync(FILE, "utf8"));
  const old = await start(t, { name: "old" });
  for (const [id, record] of Object.entries(entries[RECORDS])) await old.presence.owned().hset(RECORDS, id, record);
  for (const id of entries[SERVERS]) await old.presence.owned().sadd(SERVERS, id);
  const node = await start(t, { seeds: [old.me().address] });
  await until(() => node.presence.scard(SERVERS));

  // A server without a readable record would count in both.
  const [game, shop] = [await serve(t, node, "game"), await serve(t, node, "shop")];
  await until(async () => (await node.presence.scard(SERVERS)) === 3 && (await serverCount(shop)) === 2);
  assert.equal(await serverCount(game), 1);
});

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
