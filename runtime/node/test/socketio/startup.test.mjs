// What a server does in the first moments of a namespace.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

import { ServerList } from "../../dist/socketio/membership/server-list.js";
import { SocketRegistry } from "../../dist/socketio/membership/socket-registry.js";
import { nodeOptions, startNode } from "../harness/nodes.mjs";
import { HUNG_MS, TIMEOUT, until } from "../harness/processes.mjs";
import { randomFor } from "../harness/random.mjs";
import { client, closeAll, news, range } from "./harness/cluster.mjs";
import { emitWithAck, startServer, startServerOn, stopAll, waitForPeers } from "./harness/servers.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

/** Makes each call of a method wait for `before`. */
function delay(t, object, name, before) {
  const method = object[name];
  t.mock.method(object, name, async function (...values) {
    await before();
    return method.apply(this, values);
  });
}

/** Starts a server that has one client, and answers requests. */
async function startRunningServer() {
  const server = await startServer("running", [], { connection: (socket) => socket.join("room") });
  server.io.on("state", (reply) => reply("state"));
  (await client(server)).on("there?", (reply) => reply(true));
  return server;
}

/** A server without a port, which can make requests in the turn in which it is created. */
function createServer(t, node, requestsTimeout = HUNG_MS) {
  const io = new Server({ adapter: createAdapter(node, { requestsTimeout }) });
  t.after(() => io.of("/").adapter.close());
  return io;
}

const askAll = (io) =>
  Promise.all([
    io.fetchSockets().then(({ length }) => length),
    io.serverSideEmitWithAck("state"),
    emitWithAck(io, "there?"),
    io.of("/").adapter.roomSize("room"),
    io
      .of("/")
      .adapter.allRooms()
      .then((rooms) => rooms.has("room")),
  ]);
const ANSWERS = [1, ["state"], [true], 1, true];

test("the first requests on a ready node reach the other servers", TIMEOUT, async (t) => {
  const running = await startRunningServer();
  const node = await startNode({ name: "new" }, [running.node]);
  const io = createServer(t, node);
  t.after(() => node.kill());
  assert.deepEqual(await Promise.all([askAll(io), io.of("/").adapter.serverCount()]), [ANSWERS, 2]);
});

test("a job that emits and awaits only `node.leave()` loses no event", TIMEOUT, async () => {
  const running = await startServer("running");
  const events = [];
  (await client(running)).on("job", (number) => events.push(number));
  for (const number of range(6)) {
    const starting = Node.start(nodeOptions({ name: `job-${number}`, seeds: [running.node.me().address] }));
    const source = number < 2 ? starting : await starting;
    if (number >= 4) await source.ready();
    new Server({ adapter: createAdapter(source) }).emit("job", number);
    await (number < 2 ? await starting : source).leave();
  }
  await until(() => events, range(6));
});

test("the first requests wait for a node that is still starting", TIMEOUT, async (t) => {
  const running = await startRunningServer();
  const node = Node.start(nodeOptions({ name: "new", seeds: [running.node.me().address] }));
  const io = createServer(t, node);
  t.after(async () => (await node).kill());
  assert.deepEqual(await askAll(io), ANSWERS);
});

test("requests fail while the node is not ready, and local ones succeed", TIMEOUT, async () => {
  const started = await startNode({ name: "late" });
  let release;
  const node = new Promise((resolve) => (release = () => resolve(started)));
  const { io, adapter, ...server } = await startServerOn(node, { requestsTimeout: 50 });
  (await client(server)).on("there?", (reply) => reply(true));
  for (const request of [
    () => io.fetchSockets(),
    () => io.serverSideEmitWithAck("state"),
    () => adapter.allRooms(),
    () => adapter.roomSize("room"),
  ])
    await assert.rejects(request, { code: "TRYAGAIN", message: /await node.ready\(\)/ });
  assert.equal((await io.local.fetchSockets()).length, 1);
  assert.deepEqual(await emitWithAck(io.local, "there?"), [true]);
  release();
  assert.equal((await io.fetchSockets()).length, 1);
  await server.end();
  started.kill();
});

test(
  "whatever the order of their steps, servers that open a namespace at once reach each other",
  TIMEOUT,
  async (t) => {
    const a = await startServer("a");
    const servers = [a, await startServer("b", [a]), await startServer("c", [a])];
    await waitForPeers(...servers);
    let random;
    let arrive;
    delay(t, SocketRegistry.prototype, "open", () => setTimeout(random.below(3)));
    delay(t, ServerList.prototype, "add", () => arrive());
    const losses = t.mock.fn();
    for (const seed of range(30)) {
      random = randomFor(seed);
      // In every other round, all servers list themselves in the same turn.
      const waiting = [];
      const together = () =>
        new Promise((resolve) => waiting.push(resolve) === servers.length && waiting.forEach((resume) => resume()));
      arrive = seed % 2 ? together : () => setTimeout(random.below(3));
      // The order in which the servers would admit their first clients.
      const admitted = [];
      const heard = servers.map(() => []);
      await Promise.all(
        servers.map(async ({ io }, index) => {
          const match = io.of(`/match-${seed}`).on("here", (from) => heard[index].push(from));
          match.adapter.on("missed-packets", losses);
          await match.adapter.serverCount();
          admitted.push(index);
          match.serverSideEmit("here", index);
        }),
      );
      for (const { io } of servers) await io.of(`/match-${seed}`).fetchSockets();
      for (const [position, index] of admitted.entries())
        for (const later of admitted.slice(position + 1))
          assert.ok(heard[index].includes(later), `seed ${seed}: server ${index} has missed server ${later}`);
    }
    assert.equal(losses.mock.callCount(), 0);
  },
);

for (const step of [60_000, -60_000])
  test(`joins and disconnects apply after the application's clock has moved by ${step} ms`, TIMEOUT, async (t) => {
    const server = await startServer("only");
    await server.adapter.serverCount();
    t.mock.timers.enable({ apis: ["Date"], now: Date.now() + step });
    const player = await client(server);
    server.io.in(player.id).socketsJoin("match");
    assert.equal((await server.io.in("match").fetchSockets()).length, 1);
    server.io.in(player.id).disconnectSockets();
    assert.equal(server.io.sockets.sockets.size, 0);
  });

test("visits that send nothing do not lengthen the offsets of any server", TIMEOUT, async () => {
  const options = { connectionStateRecovery: {}, cleanupEmptyChildNamespaces: true, closeDelay: 0 };
  const home = await startServer("home", [], options);
  const visited = await startServer("visited", [home], options);
  for (const { io } of [home, visited]) io.of(/^\/board-/);
  const resident = await client(home, "/board-1");
  for (let visit = 0; visit < 10; visit++) {
    (await client(visited, "/board-1")).close();
    await until(() => !visited.io._nsps.has("/board-1"));
  }
  const visitor = await client(visited, "/board-1");
  await until(() => home.io.of("/board-1").adapter.serverCount(), 2);
  await visited.io.of("/board-1").fetchSockets();
  home.io.of("/board-1").emit("news", "tick");
  for (const socket of [resident, visitor]) {
    await until(() => news(socket), ["tick"]);
    assert.equal(socket.received[0].at(-1).split(",").length, 2, socket.received[0].at(-1));
  }
});
