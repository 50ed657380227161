// Small programs that use what the release acbdcd80 (0.1.8) added to the npm package.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";

import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

import { start, until } from "./support.mjs";

const HOUR_MS = 3_600_000;
const MAX_LINGER_MS = 600_000;

const metas = (sessions) => sessions.map(({ meta }) => meta);

test("an aborted session keeps its seat until its player returns, and end frees it", async (t) => {
  const table = (await start(t)).roster("table", { linger: MAX_LINGER_MS });
  const connection = new AbortController();
  assert(await table.tryTrack("ann", { level: 7 }, 1, { signal: connection.signal }));
  connection.abort();
  assert.equal(await table.tryTrack("bob", null, 1), null);
  assert.deepEqual(metas(await table.get("ann")), [{ level: 7 }]);

  const seat = await table.tryTrack("ann", { level: 8 }, 1);
  assert.deepEqual(metas(await table.get("ann")), [{ level: 8 }]);
  assert.equal(await seat.end(), true);
  assert(await table.tryTrack("bob", null, 1));
});

test("a player is reported after lingering, and again if the handler fails", async (t) => {
  const node = await start(t);
  const online = node.roster("online", { linger: 100, reportOffline: true });
  const reported = [];
  async function save({ key }) {
    if (reported.push(key) === 1) throw new Error("the database is down");
  }
  let hasEnded = false;
  await online.onOffline(save, { after: 1000, signal: new AbortController().signal, end: () => (hasEnded = true) });
  (await node.roster("other").onOffline(save, { after: HOUR_MS })).end();
  await online.track("bob", null);
  const connection = new AbortController();
  await online.track("ann", null, { signal: connection.signal });
  connection.abort();
  await until(() => reported.length >= 2);
  assert.deepEqual([...new Set(reported)], ["ann"]);
  await node.leave();
  await until(() => hasEnded);
});

test("followers of one roster count as one watch", async (t) => {
  const online = (await start(t, { limits: { maxWatches: 4, subscribeWait: "60s" } })).roster("online");
  const notified = new Set();
  for (let i = 0; i < 20; i++) await online.follow(["ann"], ({ arrived }) => arrived.includes("ann") && notified.add(i));
  await online.track("ann", null);
  await until(() => notified.size === 20);
});

test("a list names each of its rooms, and an empty one selects nobody", async (t) => {
  const rooms = await (await start(t)).rooms("/");
  const ids = async (chosen) => (await chosen.sockets()).map(({ id }) => id).sort();
  const [ann, bob] = ["ann", "bob", "cat"].map((id) => rooms.connect(id, { packet() {}, gap() {} }));
  ann.join(["red", 1]);
  bob.join(new Set(["blue", "green"]));
  bob.leave(["green"]);
  await until(async () => (await ids(rooms.to([1, "blue"]))).join() === "ann,bob");
  await until(async () => (await ids(rooms.except(new Set(["red", "green"])))).join() === "bob,cat");
  await rooms.to(["cat"]).join(["red", "blue"]);
  await rooms.to("cat").leave(["blue"]);
  await until(async () => (await ids(rooms.to("red").except("blue"))).join() === "ann,cat");

  await rooms.to([]).disconnect();
  await rooms.to().disconnect();
  assert.deepEqual([await ids(rooms.to([])), await ids(rooms.except([]))], [[], ["ann", "bob", "cat"]]);
});

test("the Socket.IO adapter counts a room", async (t) => {
  const node = await start(t);
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const io = new Server(listener, { adapter: createAdapter(node, { closeDelay: 0 }), connectTimeout: HOUR_MS, pingTimeout: HOUR_MS });
  t.after(() => io.close());
  io.on("connection", (socket) => socket.join("arena"));
  const client = connect(`http://127.0.0.1:${listener.address().port}`, { transports: ["websocket"], reconnection: false, timeout: HOUR_MS });
  t.after(() => client.close());
  const { adapter } = io.of("/");
  await until(async () => (await adapter.roomSize("arena")) === 1);
  assert.equal(await adapter.roomSize("lobby"), 0);
});
