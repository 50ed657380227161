// Messages that are lost between servers: clients get them later, get new sessions, or the application is notified.
import assert from "node:assert/strict";
import { afterEach, describe, test } from "node:test";

import { MessageLog } from "../../../dist/socketio/delivery/message-log.js";
import { TIMEOUT, pause, stopAll as stopProcesses, until } from "../../harness/processes.mjs";
import { nextWarning } from "../../harness/warnings.mjs";
import { client, closeAll, dropConnection, news, range, reconnect, server } from "../harness/cluster.mjs";
import { dropMessages, startServer, stopAll, synchronize } from "../harness/servers.mjs";

const recovery = { connectionStateRecovery: {} };

afterEach(async () => {
  closeAll();
  stopProcesses();
  await stopAll();
});

async function startServers(count, options) {
  const servers = [];
  for (const index of range(count)) servers.push(await startServer(`s${index}`, servers, options));
  await synchronize(...servers);
  return servers;
}

/** Kills a server whose last packet has reached only one of the two others. */
async function crashWhileSending(options) {
  const [behind, ahead, victim] = await startServers(3, options);
  const sockets = [await client(behind), await client(ahead)];
  await dropMessages(victim, behind, async () => {
    victim.io.emit("news", 0);
    await until(() => news(sockets[1]), [0]);
    victim.node.kill();
  });
  return { behind, ahead, sockets };
}

describe("with recovery", () => {
  test(
    "lost packets, room changes and server events are executed in order, within the message limit",
    TIMEOUT,
    async () => {
      const [sender, receiver] = await startServers(2, { ...recovery, node: { limits: { maxMessageBytes: 2000 } } });
      const socket = await client(receiver);
      const events = [];
      receiver.io.on("reload", (value) => events.push(value));
      await dropMessages(sender, receiver, () => {
        sender.io.to("red").emit("news", "too early");
        sender.io.socketsJoin("red");
        for (const number of range(40)) sender.io.to("red").emit("news", number, Buffer.from([number]));
        sender.io.serverSideEmit("reload", 1);
        sender.io.socketsLeave("red");
        sender.io.to("red").emit("news", "too late");
      });
      sender.io.emit("news", 40);
      await until(() => news(socket), range(41));
      assert.deepEqual([socket.received[7][2], events, receiver.losses()], [Buffer.from([7]), [1], 0]);
    },
  );

  test("a crash is reported, its last packet reaches all clients, and nobody is disconnected", TIMEOUT, async () => {
    const { behind, ahead, sockets } = await crashWhileSending(recovery);
    await until(() => sockets.map(news), [[0], [0]]);
    await until(() => [behind.losses(), ahead.losses()], [1, 1]);
    assert.ok(sockets.every(({ connected }) => connected));
  });

  test("clients reconnect with new sessions if no server can resend a packet", TIMEOUT, async (context) => {
    const [sender, receiver] = await startServers(2, recovery);
    const [socket, bystander] = [
      await client(receiver, "/", { reconnection: true, reconnectionDelay: 10 }),
      await client(sender),
    ];
    const { id } = socket;
    sender.io.emit("news", 0);
    await until(() => news(socket), [0]);
    context.mock.method(MessageLog.prototype, "read", () => null);
    await dropMessages(sender, receiver, () => sender.io.emit("news", 1));
    sender.io.emit("news", 2);
    await until(() => socket.connected && socket.id !== id);
    sender.io.emit("news", 3);
    await until(() => news(socket), [0, 3]);
    assert.deepEqual([socket.recovered, receiver.losses(), bystander.connected], [false, 1, true]);
  });

  test("a client that moves to a server with a gap gets no packet twice", TIMEOUT, async () => {
    const [sender, receiver] = await startServers(2, recovery);
    const socket = await client(sender);
    await dropMessages(sender, receiver, () => sender.io.emit("news", 0));
    await until(() => news(socket), [0]);
    await dropConnection(socket);
    await reconnect(socket, receiver);
    sender.io.emit("news", 1);
    await until(() => news(socket).includes(1));
    assert.deepEqual([socket.recovered, news(socket)], [true, [0, 1]]);
  });
});

describe("without recovery", () => {
  test("after a crash, each server emits missed-packets, because a packet may have reached none", TIMEOUT, async () => {
    const { behind, ahead } = await crashWhileSending({});
    await until(() => [behind.losses(), ahead.losses()], [1, 1]);
  });

  for (const toMembersOnly of [false, true]) {
    test(
      `a lost packet is reported, but not one that is volatile or for other servers (toMembersOnly: ${toMembersOnly})`,
      TIMEOUT,
      async () => {
        const [sender, receiver] = await startServers(2, { toMembersOnly });
        const socket = await client(receiver);
        await until(async () => (await sender.adapter.allRooms()).has(socket.id));
        await dropMessages(sender, receiver, () => sender.io.volatile.emit("news", "volatile"));
        for (const room of ["empty", "empty", socket.id, "empty"]) sender.io.to(room).emit("news", 0);
        await synchronize(sender, receiver);
        assert.equal(receiver.losses(), 0);
        const warned = nextWarning(/may have missed packets/);
        await dropMessages(sender, receiver, () => sender.io.emit("news", 1));
        for (const room of ["empty", socket.id]) sender.io.to(room).emit("news", 2);
        await until(() => news(socket), [0, 2]);
        assert.equal(receiver.losses(), 1);
        await warned;
      },
    );
  }
});

test("a packet that is too large or cannot be encoded disconnects nobody", TIMEOUT, async () => {
  const [sender, receiver] = await startServers(2, { ...recovery, node: { limits: { maxMessageBytes: 2000 } } });
  const socket = await client(receiver);
  const warned = nextWarning(/over the limit of 2000/);
  sender.io.emit("news", "x".repeat(2000));
  assert.throws(() => sender.io.emit("news", 1n), /BigInt/);
  sender.io.emit("news", 0);
  await until(() => news(socket), [0]);
  assert.equal(receiver.losses(), 0);
  await warned;
});

test("a new namespace does not wait for a paused process that has no part in it", TIMEOUT, async () => {
  // A wait for the paused process would last until it counts as failed.
  const node = { detectionTime: "20s" };
  const [one, two] = await startServers(2, { node });
  const bystander = await server("bystander", [one.node.me().address], { node });
  for (const { adapter } of [one, two]) await until(() => adapter.serverCount(), 3);
  await pause(bystander.child);
  for (const { io } of [one, two]) io.of(/^\/game-/);
  const sockets = [await client(one, "/game-1"), await client(two, "/game-1")];
  await until(() => one.io.of("/game-1").adapter.serverCount(), 2);
  one.io.of("/game-1").emit("news", 0);
  await until(() => sockets.map(news), [[0], [0]]);
  assert.equal(one.node.members().find(({ name }) => name === "bystander").state, "up");
});
