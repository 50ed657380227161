// Clients that connect to one Colyseus process and play in a room on another.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { after, test } from "node:test";

import { Client } from "@colyseus/sdk";
import { HeadcountDriver, HeadcountPresence, forwardWebSockets } from "headcount/colyseus";
import { WebSocket } from "ws";

import { FrameTracker } from "../../dist/colyseus/forwarding/frames.js";
import { startNode } from "../harness/nodes.mjs";
import { start, stopAll, until } from "../harness/processes.mjs";

const ROOMS = "headcount:colyseus:rooms";
const ANNOUNCEMENTS = "headcount:colyseus:forwarding";

// Colyseus gives another process two seconds to reply, which a loaded machine may exceed.
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "30000";

const node = await startNode({ name: "test", detectionTime: "20s" });
after(() => (stopAll(), node.kill()));

const server = (name, forwarding) =>
  start("colyseus/forwarding-server.mjs", { name, seeds: [node.me().address], detectionTime: "20s", forwarding });
const [entry, owner, strict] = await Promise.all([
  server("entry", { timeout: 120_000, drainTimeout: 120_000 }),
  server("owner", { timeout: 120_000, maxWaiting: 2, drainTimeout: 1 }),
  server("strict", { timeout: 1_500 }),
]);
await until(async () => (await node.presence.hlen(ANNOUNCEMENTS)) === 3);

const sdk = ({ port }) => new Client(`http://127.0.0.1:${port}`);
const pathOf = ({ processId, roomId, sessionId }) => `/${processId}/${roomId}?sessionId=${sessionId}`;

/** Opens a WebSocket. Its `outcome` resolves with "open", or with the error. */
function connect({ port }, seat, options) {
  const socket = new WebSocket(`ws://127.0.0.1:${port}${pathOf(seat)}`, options);
  socket.outcome = new Promise((resolve) =>
    socket.on("open", () => resolve("open")).on("error", ({ message }) => resolve(message)),
  );
  socket.closed = new Promise((resolve) => socket.on("close", resolve));
  return socket;
}

/** Lists a room as durable and on the given process, and waits until the servers have seen it. */
async function listAt(processId, roomId, servers = [entry, owner]) {
  await node.presence.hset(
    ROOMS,
    roomId,
    JSON.stringify({ name: "moving", roomId, processId, clients: 0, maxClients: null, durable: true }),
  );
  for (const server of servers) await until(async () => (await server.ask("listedProcess", roomId)) === processId);
}

async function seatAt(server) {
  const seat = await server.ask("seat");
  await until(async () => JSON.parse(await node.presence.hget(ROOMS, seat.roomId))?.clients === 1);
  await until(async () => (await entry.ask("listedProcess", seat.roomId)) === server.processId);
  return seat;
}

function echo(room, message) {
  room.send("echo", message);
  return new Promise((resolve) => room.onMessage("echo", resolve));
}

/** Completes a whole join through `server`, which has then also read the requests that were sent to it earlier. */
async function playThrough(server) {
  const room = await sdk(server).consumeSeatReservation(await seatAt(owner));
  assert.deepEqual(await echo(room, 1), ["owner", 1]);
  await room.leave();
}

test("clients of any process play in the same room, and receive its close code", async () => {
  const seat = await seatAt(owner);
  const rooms = [
    await sdk(entry).consumeSeatReservation({ ...seat, processId: "outdated" }),
    await sdk(entry).joinById(seat.roomId),
    await sdk(owner).joinById(seat.roomId),
  ];
  for (const room of rooms) {
    assert.deepEqual(await echo(room, "hello"), ["owner", "hello"]);
    room.send("kick", 4321);
    assert.equal(await new Promise((resolve) => room.onLeave(resolve)), 4321);
  }
});

test("onAuth sees the same address and headers as on a direct connection", async () => {
  // An address of its own tells the client from the forwarding process, but macOS has only one on loopback.
  const localAddress = process.platform === "darwin" ? "127.0.0.1" : "127.0.0.9";
  const auth = async (server, headers) => {
    const seat = await seatAt(owner);
    const socket = connect(server, seat, { localAddress, headers: { host: "game.example", ...headers } });
    await until(() => owner.ask("auth", seat));
    const seen = await owner.ask("auth", seat);
    delete seen.headers["sec-websocket-key"];
    socket.terminate();
    return seen;
  };
  for (const [headers, ip] of [
    [{ cookie: "name=caf\u00e9" }, localAddress],
    [{ "x-forwarded-for": "192.0.2.7" }, "192.0.2.7"],
  ]) {
    const forwarded = await auth(entry, headers);
    assert.equal(forwarded.ip, ip);
    assert.deepEqual(forwarded, await auth(owner, headers));
  }
  const { secret } = JSON.parse(await node.presence.hget(ANNOUNCEMENTS, owner.processId));
  for (const server of [entry, owner])
    assert.equal((await auth(server, { "Headcount-Forwarded": `${secret},192.0.2.7,1` })).ip, localAddress);
});

test("a header that is named like a property of all objects does not crash the room's process", async () => {
  for (const name of ["constructor", "__proto__"]) {
    const request = `GET ${pathOf(await seatAt(owner))} HTTP/1.1`;
    const socket = net.connect(entry.port, "127.0.0.1");
    socket.write(
      [
        request,
        "Host: game",
        `${name}: a`,
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        `Sec-WebSocket-Key: ${"A".repeat(22)}==`,
        "\r\n",
      ].join("\r\n"),
    );
    assert.match(String(await once(socket, "data")), /^HTTP\/1.1 101 /);
    socket.destroy();
  }
});

test("the forwarding port refuses connections without the secret", async () => {
  const seat = await seatAt(owner);
  const { port, secret } = JSON.parse(await node.presence.hget(ANNOUNCEMENTS, owner.processId));
  const firstByte = async (presented) => {
    const socket = net.connect(port, "127.0.0.1").on("error", () => {});
    socket.write(
      `GET ${pathOf(seat)} HTTP/1.1\r\nheadcount-forwarded: ${presented},192.0.2.7,1\r\nHost: game\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n`,
    );
    const byte = await new Promise((resolve) =>
      socket.on("data", (data) => resolve(data[0])).on("close", () => resolve(null)),
    );
    socket.destroy();
    return byte;
  };
  for (const wrong of ["", "0".repeat(secret.length), "\u00e9".repeat(secret.length)])
    assert.equal(await firstByte(wrong), null);
  assert.equal(await firstByte(secret), 6);
  assert.notEqual(await connect({ port }, seat).outcome, "open");
});

for (const [situation, processId] of [
  ["is down", () => "crashed"],
  ["no longer has it", () => strict.processId],
  ["is the entry process, which no longer has it", () => entry.processId],
]) {
  test(`a client waits for a durable room whose listed process ${situation}`, async () => {
    const seat = await seatAt(owner);
    await listAt(processId(), seat.roomId);
    const socket = connect(entry, seat);
    await playThrough(entry);
    assert.equal(socket.readyState, WebSocket.CONNECTING);
    await listAt(owner.processId, seat.roomId);
    assert.equal(await socket.outcome, "open");
    await until(() => owner.ask("hasClient", seat));
    socket.terminate();
    await until(async () => !(await owner.ask("hasClient", seat)));
  });
}

test("a client that waits at the room's next process joins there, but not before the listing names it", async () => {
  const seat = await seatAt(owner);
  await listAt("crashed", seat.roomId);
  const socket = connect(owner, seat);
  await playThrough(owner);
  assert.equal(socket.readyState, WebSocket.CONNECTING);
  await listAt(owner.processId, seat.roomId);
  await until(() => owner.ask("hasClient", seat));
  socket.terminate();
});

test("waiting is bounded in time and in the number of clients", async () => {
  const REFUSED = "Unexpected server response: 503";
  const wait = (server) => connect(server, { processId: "crashed", roomId: "stuck", sessionId: "a" });
  await listAt("crashed", "stuck", [strict, owner]);
  assert.deepEqual(await Promise.all([wait(strict).outcome, wait(strict).outcome]), [REFUSED, REFUSED]);
  assert.match(
    String(await strict.ask("warnings")),
    /^refused a client of the room stuck after 1500 ms: its process crashed is down, or has not called forwardWebSockets, and no other has restored it$/,
  );

  const sockets = [wait(owner), wait(owner), wait(owner)];
  assert.equal(await Promise.race(sockets.map(({ outcome }) => outcome)), REFUSED);
  assert.match(String(await owner.ask("warnings")), /^refusing clients, because 2 are already waiting/);
  assert.equal(sockets.filter(({ readyState }) => readyState === WebSocket.CONNECTING).length, 2);
  for (const socket of sockets) socket.terminate();
});

test("only announcements of cluster members are used", async () => {
  let connections = 0;
  const outsider = net.createServer((socket) => (connections++, socket.destroy())).listen(0, "127.0.0.1");
  await once(outsider, "listening");
  const announcements = {
    stranger: JSON.stringify({ version: 1, node: "stranger", port: outsider.address().port, secret: "a" }),
    garbled: "{",
    "no-port": JSON.stringify({ version: 1, node: "test", port: 65_536, secret: "a" }),
  };
  const sockets = [];
  for (const [processId, text] of Object.entries(announcements)) {
    await node.presence.hset(ANNOUNCEMENTS, processId, text);
    await listAt(processId, processId, [entry]);
    sockets.push(connect(entry, { processId, roomId: processId, sessionId: "a" }));
  }
  await playThrough(entry);
  assert.deepEqual(
    sockets.map(({ readyState }) => readyState),
    Array(3).fill(WebSocket.CONNECTING),
  );
  assert.equal(connections, 0);
  assert.deepEqual(await entry.ask("warnings"), []);
  for (const socket of sockets) socket.terminate();
  outsider.close();
});

test("Colyseus itself rejects a client of an unknown room, and accepts latency probes", async () => {
  await assert.rejects(
    sdk(strict).consumeSeatReservation({ name: "game", processId: owner.processId, roomId: "unknown", sessionId: "a" }),
    /seat reservation expired/,
  );
  const probe = new WebSocket(`ws://127.0.0.1:${entry.port}`);
  await once(probe, "open");
  probe.terminate();
});

test("the entry process does not buffer for a client that stops reading", async () => {
  const [count, bytes] = [64, 1 << 20];
  const seat = await seatAt(owner);
  const socket = connect(entry, seat);
  await once(socket, "message");
  let received = 0;
  socket.on("message", (data) => (received += data.length === bytes ? 1 : 0)).pause();
  await owner.ask("flood", seat, count, bytes);
  for (let round = 0; round < 5; round++) await playThrough(entry);
  assert.ok((await owner.ask("unsentBytes", seat)) > 0);
  socket.resume();
  await until(() => received === count);
  socket.terminate();
});

test(
  "a forwarded client is disconnected when its room moves away from a paused process",
  { skip: process.platform === "win32" },
  async (t) => {
    const seat = await seatAt(owner);
    const socket = connect(entry, seat);
    await once(socket, "message");
    owner.child.kill("SIGSTOP");
    t.after(() => owner.child.kill("SIGCONT"));
    await listAt(strict.processId, seat.roomId, [entry]);
    assert.equal(await socket.closed, 1006);
  },
);

test("a forwarded client is disconnected when its room's process is killed", async () => {
  const socket = connect(entry, await seatAt(strict));
  await once(socket, "message");
  strict.child.kill("SIGKILL");
  assert.equal(await socket.closed, 1006);
});

test("frame boundaries are found however the bytes are split", () => {
  const frame = (header, length) => Buffer.concat([Buffer.from(header), Buffer.alloc(length, 0x88)]);
  const [response, ping] = [
    Buffer.from("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n"),
    frame([0x89, 0], 0),
  ];
  const frames = [
    frame([0x82, 125], 125),
    ping,
    frame([0x82, 126, 1, 2], 258),
    frame([0x82, 127, 0, 0, 0, 0, 0, 1, 0, 1], 65_537),
    frame([0x88, 2], 2),
  ];
  const bytes = Buffer.concat([response, ping, ...frames]);
  let end = response.length + ping.length;
  const boundaries = frames.map(({ length }) => [(end += length), end === bytes.length]);
  for (const size of [1, 3, 1_000, bytes.length]) {
    const tracker = new FrameTracker();
    const found = [];
    for (let start = 0; start < bytes.length; start += size) {
      const chunk = bytes.subarray(start, start + size);
      for (let at = 0; at < chunk.length;) {
        at = tracker.advance(chunk, at);
        if (tracker.canInsert) found.push([start + at, tracker.hasClosed]);
      }
    }
    assert.deepEqual(found, boundaries);
  }
});

test("an entry process that shuts down passes on its clients' last messages, disconnects them, and exits", async (t) => {
  const [JOIN_ROOM, BYE] = [Buffer.of(10), Buffer.of(13, 0xa3, ...Buffer.from("bye"))];
  // Like many simple balancers, this one closes both directions of a connection when one of them ends.
  const upstreams = [];
  const balancer = net.createServer((client) => {
    const upstream = net.connect(entry.port, "127.0.0.1");
    upstreams.push(upstream);
    client
      .on("error", () => upstream.destroy())
      .pipe(upstream.on("error", () => client.destroy()))
      .pipe(client);
  });
  await once(balancer.listen(0, "127.0.0.1"), "listening");
  t.after(() => balancer.close());
  await listAt("crashed", "stuck", [entry]);
  const waiting = connect(entry, { processId: "crashed", roomId: "stuck", sessionId: "a" });
  const seats = [await seatAt(owner), await seatAt(owner)];
  const sockets = [];
  for (const seat of seats) {
    sockets.push(connect(balancer.address(), seat));
    await once(sockets.at(-1), "message");
    sockets.at(-1).pause();
  }
  // One client is in the middle of a frame, which must reach it unchanged.
  const sizes = [];
  sockets[1].on("message", ({ length }) => sizes.push(length));
  await owner.ask("flood", seats[1], 1, 16 << 20);
  await playThrough(entry);

  const exited = once(entry.child, "exit");
  const ended = entry.ask("end");
  await new Promise((resolve) => upstreams[0].once("data", resolve).once("close", resolve));
  assert.equal(await waiting.closed, 1006);
  // The entry process has asked the clients to close, but they have not noticed yet.
  for (const socket of sockets) {
    socket.send(JOIN_ROOM);
    socket.send(BYE);
    socket.resume();
  }
  const codes = await Promise.all(sockets.map(({ closed }) => closed));
  for (const seat of seats) await until(async () => !(await owner.ask("hasClient", seat)));
  assert.deepEqual([await owner.ask("farewells"), codes, sizes], [2, [4010, 4010], [16 << 20]]);
  assert.deepEqual([await ended, await exited], [[], [0, null]]);
});

test("a connection that never closes does not keep its entry process from shutting down", async (t) => {
  const silent = net.createServer((socket) =>
    socket
      .on("error", () => {})
      .resume()
      .write("\x06accepted"),
  );
  await once(silent.listen(0, "127.0.0.1"), "listening");
  t.after(() => silent.close());
  await node.presence.hset(
    ANNOUNCEMENTS,
    "silent",
    JSON.stringify({ version: 1, node: "test", port: silent.address().port, secret: "a" }),
  );
  await listAt("silent", "silent", [owner]);
  const socket = net.connect(owner.port, "127.0.0.1").on("error", () => {});
  socket.write(
    "GET /silent/silent?sessionId=a HTTP/1.1\r\nHost: game\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
  );
  await once(socket, "data");
  const closed = new Promise((resolve) => socket.on("close", resolve));
  assert.match((await owner.ask("end")).at(-1), /did not close within 1 ms/);
  await closed;
});

test("invalid servers and options are rejected", async () => {
  const taken = Number(node.me().address.split(":")[1]);
  const presence = new HeadcountPresence(node);
  const options = { presence, driver: new HeadcountDriver(presence) };
  const serverWith = (transport = { server: http.createServer() }) => ({
    options,
    _onTransportReady: Promise.resolve(transport),
  });
  const rejects = (server, forwarding, code, message) =>
    assert.rejects(forwardWebSockets(server, forwarding), { code, message });
  await rejects(
    { options, listen() {} },
    {},
    "BADOPTION",
    /@colyseus\/core 0\.18\.\d+, because its Server._onTransportReady is missing/,
  );
  await rejects({ options: { presence } }, {}, "BADOPTION", /HeadcountDriver/);
  for (const transport of [{}, { server: http.createServer(), protocol: "h3" }])
    await rejects(serverWith(transport), {}, "BADOPTION", /set publicAddress instead/);
  for (const invalid of [
    { timeout: 0 },
    { timeout: "1s" },
    { maxWaiting: 0 },
    { drainTimeout: 0 },
    { drainTimeout: 2 ** 31 },
    { listen: 7960 },
    { listen: "127.0.0.1:65536" },
    { listen: "127.0.0.1:9-8" },
    { port: 1 },
  ]) {
    await rejects(serverWith(), invalid, "BADOPTION", new RegExp(`\`${Object.keys(invalid)[0]}\``));
  }
  await rejects(serverWith(), { listen: `127.0.0.1:${taken}` }, "NOSTART", /EADDRINUSE/);

  const server = serverWith();
  await forwardWebSockets(server, { listen: `127.0.0.1:${taken}-${Math.min(taken + 50, 65_535)}` });
  await rejects(server, {}, "BADOPTION", /call it once/);
  await options.driver.shutdown();
});

test("Bun's HTTP server, which is not a net.Server, is accepted unless Bun is too old", async (t) => {
  const presence = new HeadcountPresence(node);
  const options = { presence, driver: new HeadcountDriver(presence) };
  const server = http.createServer();
  const { Server } = net;
  net.Server = function (...args) {
    return Server.apply(this, args);
  };
  t.after(() => {
    net.Server = Server;
    delete process.versions.bun;
    return options.driver.shutdown();
  });
  const forwardOn = (version) => {
    process.versions.bun = version;
    return forwardWebSockets({ options, _onTransportReady: Promise.resolve({ server }) });
  };
  await assert.rejects(forwardOn("1.3.11"), { code: "BADOPTION", message: /needs Bun 1\.5 or later/ });
  for (const version of ["1.5.0", "1.10.0"]) await forwardOn(version);
});
