// The option `key`, which separates applications, and the other options of socket.io-redis.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { afterEach, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Emitter, createAdapter } from "headcount/socket.io";

import { parseArguments } from "../../dist/socketio/options.js";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { nextWarning } from "../harness/warnings.mjs";
import { client, closeAll, dropConnection, news, range, reconnect } from "./harness/cluster.mjs";
import { startServer, startServerOn, stopAll, synchronize } from "./harness/servers.mjs";

const recovery = { connectionStateRecovery: {} };
const connection = (socket) => socket.join("red");

afterEach(async () => {
  closeAll();
  await stopAll();
});

async function connectEmitter(context, { node }, options) {
  const emitter = await Emitter.connect({ nodes: [node.me().address], ...options });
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

test("servers that come and go cause no loss for another application's packets", TIMEOUT, async () => {
  const shop = await startServer("shop", [], { ...recovery, key: "shop" });
  const game = await startServer("game", [shop], { ...recovery, key: "game" });
  const socket = await client(game);
  shop.io.emit("news", "shop");
  const later = await startServer("later", [shop], { ...recovery, key: "game" });
  await synchronize(game, later);
  await later.end();
  await shop.end();
  await synchronize(game);
  game.io.emit("news", "game");
  await until(() => news(socket), ["game"]);
  assert.deepEqual([game.losses(), later.losses()], [0, 0]);
});

test("the other options of the Redis adapters are refused with their replacement", () => {
  const { source, settings } = parseArguments(
    { key: "shop", listen: "127.0.0.1:0" },
    { requestsTimeout: 0, db: undefined },
  );
  assert.deepEqual([source, settings.application, settings.requestsTimeout], [{ listen: "127.0.0.1:0" }, "shop", 5000]);
  for (const [first, second, message] of [
    [{ host: "redis" }, {}, /`host`.*`seeds`/],
    [{ dataClient: {} }, {}, /`dataClient`.*`fetchSockets`/],
    [{}, { pubClient: {} }, /`pubClient`.*`seeds`/],
    [{}, { password: "secret" }, /^(?!.*secret).*`password`.*`keys`/],
    [{}, { streamName: "shop" }, /`streamName`.*`key`/],
    [{}, { maxLen: 100 }, /`maxLen`.*`connectionStateRecovery`/],
    [{ readCount: 100 }, {}, /`readCount`.*remove it/],
    [{}, { seeds: [] }, /`seeds`.*first argument/],
  ])
    assert.throws(() => parseArguments(first, second), { code: "BADOPTION", message });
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
