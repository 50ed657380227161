// `0.1.6/npm/records.json`: the ephemeral entries of a Socket.IO server of the application "shop", on the node "old".
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";

import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

import { readJson, start, until } from "./support.mjs";

const SERVERS = "headcount:socket.io:servers:/";
const RECORDS = "headcount:socket.io:records:1:/";

async function serve(t, node, key) {
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const io = new Server(listener, { adapter: createAdapter(node, { key, closeDelay: 0, requestsTimeout: 60_000 }) });
  t.after(() => io.close());
  return io;
}

const serverCount = (io) => io.of("/").adapter.serverCount();

test("a stored server counts only in its own application", async (t) => {
  const entries = readJson("0.1.6/npm/records.json");
  const old = await start(t, { name: "old" });
  for (const [id, record] of Object.entries(entries[RECORDS])) await old.presence.owned().hset(RECORDS, id, record);
  for (const id of entries[SERVERS]) await old.presence.owned().sadd(SERVERS, id);
  const node = await start(t, { seeds: [old.me().address] });
  await until(() => node.presence.hlen(RECORDS));

  // A server without a readable record would count in neither.
  const [game, shop] = [await serve(t, node, "game"), await serve(t, node, "shop")];
  await until(async () => (await node.presence.hlen(RECORDS)) === 3 && (await serverCount(shop)) === 2);
  assert.equal(await serverCount(game), 1);
});
