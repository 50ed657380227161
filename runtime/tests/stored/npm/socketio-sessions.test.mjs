// `0.1.7/npm/session.json`: the Socket.IO session of a quiet client, with `sent`, and the time of its disconnect, which a
// server with `redisEmitters` stores.
//
// A server recovers a session only if it has met that session's server, so the tests replace the stored run id with
// that of a new server, and shift the time.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";

import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

import { readJson, start, until } from "./support.mjs";

const HOUR_MS = 3_600_000;

const runOf = (offset) => offset.split(" ")[0];

async function serve(t, node, redisEmitters) {
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const io = new Server(listener, {
    adapter: createAdapter(node, { redisEmitters, closeDelay: 0, requestsTimeout: 60_000 }),
    connectionStateRecovery: { maxDisconnectionDuration: HOUR_MS },
    connectTimeout: HOUR_MS,
    pingTimeout: HOUR_MS,
  });
  t.after(() => listener.listening && io.close());
  return io;
}

/** Connects a client. `remote` is its socket on the server, and `news` has the arguments of each such event. */
async function enter(t, io, auth = {}) {
  const socket = connect(`http://127.0.0.1:${io.httpServer.address().port}`, {
    auth,
    transports: ["websocket"],
    reconnection: false,
    forceNew: true,
    timeout: HOUR_MS,
  });
  t.after(() => socket.close());
  const news = [];
  socket.on("news", (...args) => news.push(args));
  await until(() => socket.connected);
  return { socket, news, remote: io.of("/").sockets.get(socket.id) };
}

/** Starts a server that sends one event to its client, and a later one to another room. */
async function serveQuietClient(t, redisEmitters) {
  const node = await start(t);
  const io = await serve(t, node, redisEmitters);
  const [ann, bob] = [await enter(t, io), await enter(t, io)];
  ann.remote.data = { level: 7 };
  await ann.remote.join("quiet");
  await bob.remote.join("busy");
  io.to("quiet").emit("news", "first");
  io.to("busy").emit("news", "second");
  const [[, offset], [, lastOffset]] = [await until(() => ann.news[0]), await until(() => bob.news[0])];
  return { node, io, offset, lastOffset };
}

/** Replaces such a server with one that has neither event. `resume` connects the stored client to that. */
async function deploy(t, redisEmitters) {
  const stored = readJson("0.1.7/npm/session.json");
  const old = await serveQuietClient(t, redisEmitters);
  const node = await start(t, { seeds: [old.node.me().address] });
  const io = await serve(t, node, redisEmitters);
  // An event's offset shows when the new server has met the old one.
  const probe = await enter(t, io);
  await until(() => (probe.remote.emit("news", "probe"), probe.news.at(-1)?.[1].includes(old.lastOffset)));
  await old.io.close();
  await until(async () => (await io.of("/").adapter.serverCount()) === 1);

  const renamed = (text) => text.replaceAll(runOf(stored.offset), runOf(old.offset));
  async function resume() {
    await node.presence.set(stored.session.key, Buffer.from(renamed(stored.session.value), "latin1"));
    return enter(t, io, { pid: stored.pid, offset: renamed(stored.offset) });
  }
  return { stored, node, io, resume };
}

test("a quiet client keeps its session, although no server has the events after its offset", async (t) => {
  const { stored, io, resume } = await deploy(t, false);
  io.to("quiet").emit("news", "missed");
  const { remote, news } = await resume();
  assert.deepEqual(
    [remote.recovered, remote.id, remote.data, remote.rooms.has("quiet")],
    [true, stored.id, { level: 7 }, true],
  );
  assert.equal((await until(() => news[0]))[0], "missed");
});

test("with Redis emitters, a client recovers only on a server that ran before its disconnect", async (t) => {
  const { stored, node, resume } = await deploy(t, true);
  async function recovers(disconnectedAt) {
    const { key, value } = stored.disconnected;
    await node.presence.set(key, String(Number(value) - stored.writtenAt + disconnectedAt));
    const { socket, remote } = await resume();
    socket.close();
    return remote.recovered;
  }
  assert.equal(await recovers(Date.now() - HOUR_MS / 2), false);
  // The server must have run for a second.
  await until(() => recovers(Date.now()));
});
