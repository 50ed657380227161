// The option `redisEmitters`: malformed packets, gaps, recovery, and its default.
import assert from "node:assert/strict";
import { once } from "node:events";
import { afterEach, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Emitter } from "@socket.io/redis-emitter";
import { createAdapter } from "headcount/socket.io";
import notepack from "notepack.io";

import { startNode } from "../../harness/nodes.mjs";
import { TIMEOUT, until } from "../../harness/processes.mjs";
import { nextWarning } from "../../harness/warnings.mjs";
import { client, closeAll, dropConnection, news, range, reconnect } from "../harness/cluster.mjs";
import { startServer, startServerOn, stopAll, synchronize } from "../harness/servers.mjs";

const create = (node, options) => createAdapter(node, { ...options, closeDelay: 0, redisEmitters: true });

/** An emitter that publishes through a node, as its Redis port does. */
const emitterOn = ({ presence }, key = "socket.io") => new Emitter(presence, { key });

afterEach(async () => {
  closeAll();
  await stopAll();
});

test("a room that is missing selects nobody, and the other rooms still count", TIMEOUT, async () => {
  const server = await startServer("a", [], { create, connection: (socket) => socket.join(["room", null]) });
  const socket = await client(server);
  const emitter = emitterOn(server.node);
  for (const missing of [undefined, null, false]) {
    emitter.to(missing).emit("news", "nobody");
    emitter.to([missing, missing]).emit("news", "nobody");
    emitter.in(missing).disconnectSockets();
    emitter.to([missing, "room"]).emit("news", "to");
    emitter.except(missing).emit("news", "except");
  }
  emitter.socketsJoin([undefined, "joined"]);
  await until(() => server.io.sockets.sockets.get(socket.id).rooms.has("joined"));
  assert.deepEqual(server.io.sockets.sockets.get(socket.id).rooms, new Set([socket.id, "room", null, "joined"]));
  await until(() => news(socket), ["to", "except", "to", "except", "to", "except"]);
});

test("a malformed packet is counted once and dropped", TIMEOUT, async () => {
  const server = await startServer("a", [], { create });
  server.io.of("/other");
  const [socket] = await Promise.all([client(server), client(server, "/other")]);
  const dropped = [];
  server.adapter.on("malformed-packet", (packet) => dropped.push(packet));
  const event = (packet, opts = {}) => notepack.encode(["emitter", { type: 2, data: ["news"], ...packet }, opts]);
  const repeat = (bytes, count) => Buffer.from(bytes.repeat(count), "hex");
  const events = [
    "",
    "text",
    ...[null, {}, [], [1, 2], [null, null, null], ["emitter", {}, {}]].map((value) => notepack.encode(value)),
    event({}).subarray(0, -1),
    Buffer.concat([event({}), Buffer.from([0])]),
    ...[{ type: 1 }, { data: "news" }, { data: [] }, { data: [{}] }, { nsp: 7 }, { nsp: "/other" }].map((packet) =>
      event(packet),
    ),
    ...["connect", "disconnect", "newListener"].map((name) => event({ data: [name] })),
    ...[null, [], { rooms: "red" }, { rooms: [{}] }, { rooms: { 0: "red" } }, { except: 0 }].map((opts) =>
      event({}, opts),
    ),
    event({ data: ["news", range(200).reduce((inner) => [inner], 0)] }),
    repeat("91", 1_000_000),
    ...["c6", "c9", "db", "dd", "df"].map((code) => repeat(`${code}ffffffff`, 1)),
    repeat("dd01f00000", 10_000),
    Buffer.concat([repeat("dd00200000", 1), repeat("90", 0x200000)]),
  ];
  const requests = [
    "{",
    "null",
    `{"type":6,"data":["note",${"[".repeat(100_000)}${"]".repeat(100_000)}]}`,
    ...[
      { type: 4 },
      { type: 4, opts: { rooms: "red" } },
      { type: 2, opts: {}, rooms: [{}] },
      { type: 5, opts: {} },
      { type: 6, data: "note" },
      { type: 6, data: ["connection", {}] },
      { type: 6, data: ["note", "long".repeat(600_000)] },
    ].map((request) => JSON.stringify(request)),
  ];
  const warned = nextWarning(/dropped a Redis emitter's packet on "socket.io#\/#" \(1 so far\)/);
  for (const bytes of events) await server.node.presence.publish("socket.io#/#", bytes);
  for (const text of requests) await server.node.presence.publish("socket.io-request#/#", text);
  // Without a listener, this event would throw.
  emitterOn(server.node).serverSideEmit("error", "unhandled");
  emitterOn(server.node).emit("news", "last");
  await until(() => socket.received, [["news", "last"]]);
  assert.deepEqual(
    dropped.map(({ channel, count }) => [channel, count]),
    [...events.map(() => "socket.io#/#"), ...requests.map(() => "socket.io-request#/#")].map((channel, index) => [
      channel,
      index + 1,
    ]),
  );
  await warned;
});

test("a key with glob characters matches only itself", TIMEOUT, async () => {
  const key = "a*[b]?\\#";
  const server = await startServer("a", [], { create, key });
  const socket = await client(server);
  for (const other of ["axxbx#", key]) emitterOn(server.node, other).emit("news", other);
  await until(() => news(socket), [key]);
});

test("namespaces can come and go, and the subscription ends with the last", TIMEOUT, async () => {
  const server = await startServer("a", [], { create, cleanupEmptyChildNamespaces: true });
  server.io.of(/^\/game-\d+$/);
  for (const round of range(2)) {
    const socket = await client(server, "/game-1");
    emitterOn(server.node).of("/game-1").emit("news", round);
    await until(() => news(socket), [round]);
    socket.close();
    await until(() => !server.io._nsps.has("/game-1"));
  }
  await server.end();
  await until(() => server.node.presence.publish("socket.io#/#", ""), 0);
});

test("the crash of an emitter's node is reported as missed packets in every namespace", TIMEOUT, async () => {
  const server = await startServer("a", [], { create });
  const other = server.io.of("/other").adapter;
  const socket = await client(server, "/other");
  const node = await startNode({ name: "emitter" }, [server.node]);
  await until(() => (emitterOn(node).of("/other").emit("news"), news(socket).length > 0));
  const reported = once(other, "missed-packets");
  node.kill();
  await until(() => server.losses() > 0);
  await reported;
});

test("packets are delivered unless the option is false", TIMEOUT, async () => {
  const server = await startServer("a", [], { closeDelay: 0 });
  const silent = (node) => createAdapter(node, { key: "silent", closeDelay: 0, redisEmitters: false });
  const [socket] = await Promise.all([client(server), client(await startServerOn(server.node, { create: silent }))]);
  assert.equal(await server.node.presence.publish("silent#/#", ""), 0);
  emitterOn(server.node).to(socket.id).emit("news", "first");
  await until(() => news(socket), ["first"]);
  assert.throws(() => createAdapter(server.node, { redisEmitters: "false" }), { code: "BADOPTION" });
});

test("the option dataClient is refused", () => {
  const create = () => createAdapter({ listen: "127.0.0.1:0", dataClient: { sadd() {} } });
  assert.throws(create, { code: "BADOPTION", message: /no option `dataClient`.*fetchSockets/ });
});

describe("with connection state recovery", () => {
  const options = {
    create,
    connectionStateRecovery: { skipMiddlewares: false },
    connection: (socket) => socket.join(socket.handshake.auth.room),
  };

  /** Connects a client in a room of its own. It has an offset, because it has received an event. */
  async function member(server, room) {
    const socket = await client(server, "/", { auth: { room } });
    server.io.to(room).emit("news", "first");
    await until(() => news(socket).length, 1);
    return socket;
  }

  test("a client recovers only if it cannot have missed an event of a Redis emitter", TIMEOUT, async () => {
    const a = await startServer("a", [], options);
    const b = await startServer("b", [a], options);
    await synchronize(a, b);
    const emitter = emitterOn(a.node);
    /** Resolves once both servers have executed the emitter's calls. */
    const executed = () =>
      Promise.all([...[a, b].map(({ io }) => once(io.of("/"), "mark")), emitter.serverSideEmit("mark")]);
    const recovers = async (socket, server) => (await reconnect(socket, server), socket.recovered);
    // A server vouches for a disconnect only from a second after it has subscribed.
    await setTimeout(1_100);

    const unaffected = await member(a, "unaffected");
    await dropConnection(unaffected);
    emitter.to("elsewhere").emit("news", "unwanted");
    emitter.volatile.to("unaffected").emit("news", "volatile");
    a.io.to("unaffected").emit("news", "replayed");
    await executed();
    assert.equal(await recovers(unaffected, b), true);
    await until(() => news(unaffected), ["first", "replayed"]);

    const away = await member(a, "away");
    await dropConnection(away);
    emitter.to("away").emit("news", "missed");
    await executed();
    assert.equal(await recovers(away, b), false);

    // Its server writes the event to a connection that is already broken, and then takes it out of the room.
    const broken = await member(a, "broken");
    a.io.of("/").sockets.get(broken.id).client.writeToEngine = () => {};
    emitter.to("broken").emit("news", "missed");
    emitter.socketsLeave("broken");
    await executed();
    await dropConnection(broken);
    assert.equal(await recovers(broken, b), false);

    const early = await member(a, "early");
    await dropConnection(early);
    emitter.to("early").emit("news", "missed");
    await executed();
    const late = await startServer("late", [a], options);
    await synchronize(a, b, late);
    assert.equal(await recovers(early, late), false);

    const slow = await member(a, "slow");
    await dropConnection(slow);
    b.io.use((socket, next) => {
      if (socket.recovered) emitter.to("slow").emit("news", "missed");
      void executed().then(() => next());
    });
    await reconnect(slow, b);
    await until(() => !slow.connected);
    assert.equal(await recovers(slow, b), false);
  });

  test("by default, a new server refuses sessions only once any server has received a packet", TIMEOUT, async () => {
    const byDefault = { ...options, create: (node, others) => createAdapter(node, { ...others, closeDelay: 0 }) };
    const servers = [await startServer("a", [], byDefault)];
    for (const hasEmitter of [false, true]) {
      const socket = await member(servers[0], `room ${hasEmitter}`);
      await dropConnection(socket);
      if (hasEmitter) {
        emitterOn(servers[0].node).to(`room ${hasEmitter}`).emit("news", "missed");
        await until(() => servers[0].node.presence.exists("headcount:socket.io:redis-emitters:1:socket.io"), 1);
      }
      servers.push(await startServer(`new-${hasEmitter}`, [servers[0]], byDefault));
      await synchronize(...servers);
      await reconnect(socket, servers.at(-1));
      assert.equal(socket.recovered, !hasEmitter);
    }
  });

  test("a client that was away during a gap does not recover", TIMEOUT, async (context) => {
    const a = await startServer("a", [], options);
    const socket = await member(a, "red");
    const node = await startNode({ name: "emitter" }, [a.node]);
    context.after(() => node.kill());
    await setTimeout(1_100);
    await dropConnection(socket);
    node.kill();
    await until(() => a.losses() > 0);
    await reconnect(socket, a);
    assert.equal(socket.recovered, false);
  });
});
