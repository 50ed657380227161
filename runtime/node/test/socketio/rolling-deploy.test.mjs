// A rolling deploy: servers join one that has been running, which then leaves.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { Emitter } from "headcount/socket.io";

import { waitForReplication } from "../harness/nodes.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { client, closeAll, dropConnection, news, range, reconnect } from "./harness/cluster.mjs";
import { emitWithAck, startServer, stopAll, synchronize } from "./harness/servers.mjs";

const recovery = { connectionStateRecovery: {} };
const connection = (socket) => socket.join("red");

afterEach(async () => {
  closeAll();
  await stopAll();
});

/** Starts a server that has already sent a packet. Its clients join the room `red`. */
async function startFirst(options) {
  const first = await startServer("first", [], { ...options, connection });
  await synchronize(first);
  first.io.emit("news", "before the deploy");
  return first;
}

/** Connects a client and an emitter to each server, and checks that every server and emitter reaches them all. */
async function exchange(context, servers, application) {
  await synchronize(...servers);
  const sockets = await Promise.all(servers.map((server) => client(server)));
  const emitters = await Promise.all(
    servers.map(({ node }) => Emitter.connect({ nodes: [node.me().address], application })),
  );
  context.after(() => emitters.forEach((emitter) => emitter.close()));
  await until(async () => (await emitters[0].to("red").fetchSockets()).length, servers.length);
  await emitters[0].socketsJoin("blue");
  for (const { io, adapter } of servers) {
    await until(async () => (await io.in("blue").fetchSockets()).length, servers.length);
    for (const { id } of sockets) await until(async () => (await adapter.allRooms()).has(id));
  }
  // With `toMembersOnly`, a sender must know the members of a room.
  for (const { node } of servers) await waitForReplication(node);

  const reload = context.mock.fn();
  for (const { io } of servers) io.on("reload", reload);
  let sent = 0;
  for (const sender of [...servers.map(({ io }) => io), ...emitters]) {
    const calls = range(20).flatMap(() => [
      sender.to("empty").emit("news", "unwanted"),
      sender.to("blue").emit("news", sent++, Buffer.from("bytes")),
    ]);
    await Promise.all([...calls, sender.serverSideEmit("reload")]);
    for (const socket of sockets) await until(() => news(socket), range(sent));
  }
  // A server does not receive its own event.
  await until(() => reload.mock.callCount(), servers.length * (servers.length - 1 + emitters.length));
  for (const { received } of sockets) assert.ok(received.every(([, , bytes]) => String(bytes) === "bytes"));

  for (const socket of sockets) socket.on("question", (...args) => args.at(-1)("yes"));
  for (const { io } of servers) assert.equal((await emitWithAck(io, "question")).length, servers.length);
  await synchronize(...servers);
  for (const socket of sockets) socket.close();
  for (const { io } of servers) await until(() => io.of("/").sockets.size, 0);
}

for (const [name, options] of Object.entries({
  "by default": {},
  "with recovery": recovery,
  "with toMembersOnly": { toMembersOnly: true },
})) {
  for (const key of ["socket.io", "shop"]) {
    test(`no packet of a server or an emitter is lost in ${key}, ${name}`, TIMEOUT, async (context) => {
      const warnings = context.mock.method(process, "emitWarning");
      const first = await startFirst({ ...options, key });
      await exchange(context, [first], key);
      const one = await startServer("one", [first], { ...options, connection, key });
      const two = await startServer("two", [one], { ...options, connection, key });
      await exchange(context, [first, one, two], key);
      await first.end();
      await exchange(context, [one, two], key);
      assert.deepEqual([first.losses(), one.losses(), two.losses()], [0, 0, 0]);
      assert.deepEqual(
        warnings.mock.calls.map((call) => call.arguments[0]),
        [],
      );
    });
  }
}

test("a client recovers in both directions, and when the first server leaves", TIMEOUT, async () => {
  const first = await startFirst(recovery);
  const one = await startServer("one", [first], recovery);
  const two = await startServer("two", [first], recovery);
  await synchronize(first, one, two);
  const socket = await client(first);
  let sent = 0;
  first.io.emit("news", sent++);
  for (const [target, sender] of [
    [one, first],
    [first, one],
    [two, first],
  ]) {
    await until(() => news(socket), range(sent));
    await dropConnection(socket);
    range(5).forEach(() => sender.io.to("red").emit("news", sent++));
    await synchronize(first, one, two);
    if (target === two) await first.end().then(() => first.node.leave());
    await reconnect(socket, target);
    assert.equal(socket.recovered, true);
  }
  await until(() => news(socket), range(sent));
  assert.deepEqual([one.losses(), two.losses()], [0, 0]);
});
