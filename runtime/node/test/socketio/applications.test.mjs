// The option `key`, which separates applications, and the other options of socket.io-redis.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, afterEach, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Emitter, createAdapter } from "headcount/socket.io";

import { parseArguments } from "../../dist/socketio/options.js";
import { NODE_OPTIONS } from "../harness/nodes.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { nextWarning } from "../harness/warnings.mjs";
import { client, closeAll, dropConnection, news, range, reconnect } from "./harness/cluster.mjs";
import { buildRelease, skipWithout } from "./harness/release.mjs";
import { emitWithAck, startServer, startServerOn, stopAll, synchronize } from "./harness/servers.mjs";

const recovery = { connectionStateRecovery: {} };
const connection = (socket) => socket.join("red");

afterEach(async () => {
  closeAll();
  await stopAll();
});

async function connectEmitter(context, { node }, options, type = Emitter) {
  const emitter = await type.connect({ nodes: [node.me().address], ...options });
  context.after(() => emitter.close());
  return emitter;
}

test("servers, emitters, rooms and the CLI reach only their own application", TIMEOUT, async (context) => {
  const plain = await startServer("plain", [], { connection });
  const shop = await startServer("shop", [plain], { connection, key: "shop" });
  const applications = {
    "socket.io": [plain, await startServerOn(shop.node, { connection, key: "socket.io" })],
    shop: [shop, await startServerOn(plain.node, { connection, key: "shop" })],
  };
  const third = await startServer("third", [plain], { key: "other" });
  const checks = [];
  for (const [application, servers] of Object.entries(applications)) {
    await synchronize(...servers);
    const sockets = await Promise.all(servers.map((server) => client(server)));
    const events = [];
    servers[1].io.on("reload", (from) => events.push(from));
    checks.push({ application, servers, sockets, events });
  }
  for (const {
    application,
    servers: [{ io }],
    sockets,
  } of checks) {
    const ids = sockets.map(({ id }) => id).sort();
    const [emitter, rooms] = [
      await connectEmitter(context, third, { application }),
      await third.node.rooms("/", { application }),
    ];
    await until(async () => (await rooms.to("red").sockets()).map(({ id }) => id), ids);
    assert.deepEqual([...(await io.allSockets())].sort(), ids);
    io.to("red").emit("news", application);
    io.serverSideEmit("reload", application);
    await emitter.socketsJoin(application);
    await until(async () => (await io.in(application).allSockets()).size, 2);
    assert.equal(await emitter.to("red").emit("news", application), 2);
    await rooms.to("red").broadcast(JSON.stringify(["news", application]));
    const cli = fileURLToPath(new URL("../../bin/headcount.js", import.meta.url));
    await promisify(execFile)(process.execPath, [
      cli,
      "emit",
      "--connect",
      third.node.me().address,
      "--application",
      application,
      "--event",
      "news",
      JSON.stringify(application),
    ]);
  }
  for (const { application, servers, sockets, events } of checks) {
    await synchronize(...servers);
    for (const socket of sockets)
      await until(
        () => news(socket),
        range(4).map(() => application),
      );
    assert.deepEqual([events, ...servers.map(({ losses }) => losses())], [[application], 0, 0]);
  }
});

test("an emitter without an application warns if all servers have a key", TIMEOUT, async (context) => {
  const shop = await startServer("shop", [], { key: "shop" });
  const socket = await client(shop);
  const warned = nextWarning(/pass that key as its option `application`/);
  assert.equal(await (await connectEmitter(context, shop)).emit("news", "default"), 0);
  assert.equal(await (await connectEmitter(context, shop, { application: "game" })).emit("news", "game"), 0);
  await warned;
  await assert.rejects(connectEmitter(context, shop, { key: "shop" }), /as `application`/);
  shop.io.emit("news", "shop");
  await until(() => news(socket), ["shop"]);
});

test("a session is not restored by another application", TIMEOUT, async () => {
  const shop = await startServer("shop", [], { ...recovery, key: "shop" });
  const game = await startServer("game", [shop], { ...recovery, key: "game" });
  const socket = await client(shop);
  shop.io.emit("news", 0);
  await until(() => news(socket), [0]);
  await dropConnection(socket);
  assert.equal(await game.adapter.restoreSession(socket._pid, ""), null);
  await reconnect(socket, shop);
  assert.equal(socket.recovered, true);
});

test("the other options of socket.io-redis get a warning that names their replacement", (context) => {
  const { mock } = context.mock.method(process, "emitWarning", () => {});
  const { source, settings } = parseArguments(
    { host: "redis", key: "shop", listen: "127.0.0.1:0" },
    { pubClient: {}, password: "secret", seeds: [], requestsTimeout: 0, db: undefined },
  );
  assert.deepEqual([source, settings.application, settings.requestsTimeout], [{ listen: "127.0.0.1:0" }, "shop", 5000]);
  const expected = [/`host`.*`seeds`/, /`pubClient`.*`seeds`/, /`password`.*`keys`/, /`seeds`.*first argument/];
  assert.deepEqual(
    mock.calls.map((call, index) => expected[index].test(call.arguments[0])),
    expected.map(() => true),
  );
  assert.equal(parseArguments({}, { key: "" }).settings.application, "socket.io");
  for (const args of [
    ["redis://localhost"],
    [{ publish() {} }, {}],
    [{ key: Buffer.alloc(32).toString("base64") }],
    [{}, { closeDelay: "1s" }],
  ]) {
    assert.throws(() => createAdapter(...args), { code: "BADOPTION" });
  }
});

const RELEASE_0_1_5 = "d810fc1e";

describe("an upgrade from 0.1.5, which ignores the key", { skip: skipWithout(RELEASE_0_1_5) }, () => {
  let released;
  before(() => (released = buildRelease(RELEASE_0_1_5)));
  after(() => released.remove());

  async function startOld(context, options) {
    const node = await released.Node.start({ ...NODE_OPTIONS, name: "old", seeds: [] });
    context.after(() => node.kill());
    await node.ready();
    return startServerOn(node, { ...options, connection, create: released.createAdapter });
  }

  for (const [name, options] of Object.entries({
    "by default": {},
    "with recovery": recovery,
    "with toMembersOnly": { toMembersOnly: true },
  })) {
    test(`loses no packet of servers and emitters of either version, ${name}`, TIMEOUT, async (context) => {
      const old = await startOld(context, { ...options, key: "shop" });
      const start = (name, peer) => startServer(name, [peer], { ...options, connection, key: "shop" });
      let round = 0;
      const exchange = async (servers) => {
        await synchronize(...servers);
        const sockets = await Promise.all(servers.map((server) => client(server)));
        const emitters = [
          await connectEmitter(context, servers[0], { application: "shop" }),
          await connectEmitter(context, servers[0], {}, released.Emitter),
        ];
        const room = `round ${round++}`;
        await until(async () => (await emitters[0].to("red").fetchSockets()).length, servers.length);
        await emitters[0].socketsJoin(room);
        for (const { io, adapter } of servers) {
          await until(async () => (await io.in(room).fetchSockets()).length, servers.length);
          for (const { id } of sockets) await until(async () => (await adapter.allRooms()).has(id));
        }
        let sent = 0;
        for (const sender of [...servers.map(({ io }) => io), ...emitters]) {
          await Promise.all(range(10).map(() => sender.to(room).emit("news", sent++)));
          for (const socket of sockets) await until(() => news(socket), range(sent));
        }
        for (const socket of sockets) socket.on("question", (...args) => args.at(-1)("yes"));
        for (const { io } of servers) assert.equal((await emitWithAck(io, "question")).length, servers.length);
        await synchronize(...servers);
        assert.deepEqual(
          servers.map(({ losses }) => losses()),
          servers.map(() => 0),
        );
        for (const socket of sockets) socket.close();
        for (const { io } of servers) await until(() => io.of("/").sockets.size, 0);
      };
      await exchange([old]);
      const one = await start("one", old);
      await exchange([old, one]);
      const two = await start("two", one);
      await old.end();
      const warned = nextWarning(/an emitter of version 0.1.5/);
      await exchange([one, two]);
      await warned;
    });
  }

  test("new servers of two applications stay separate beside an old one", TIMEOUT, async (context) => {
    const old = await startOld(context, recovery);
    const [shop, game] = [
      await startServer("shop", [old], { ...recovery, key: "shop" }),
      await startServer("game", [old], { ...recovery, key: "game" }),
    ];
    const sockets = [await client(old), await client(game)];
    await until(() => old.adapter.serverCount(), 3);
    shop.io.emit("news", "shop");
    await until(() => news(sockets[0]), ["shop"]);
    // The old server reports the shop's position to a server that arrives, and would resend its packets.
    const later = await startServer("later", [old], { ...recovery, key: "game" });
    await later.end();
    await until(() => game.adapter.serverCount(), 2);
    for (let round = 0; round < 3; round++) await game.io.fetchSockets();
    old.io.emit("news", "old");
    await until(() => news(sockets[1]), ["old"]);
    assert.equal(game.losses(), 0);
  });
});
