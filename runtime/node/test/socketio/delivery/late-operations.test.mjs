// Joins, leaves and disconnects that arrive after newer ones.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { MessageType } from "socket.io-adapter";

import { encodeEnvelope } from "../../../dist/socketio/protocol/messages.js";
import { inboxTopic } from "../../../dist/socketio/protocol/names.js";
import { TIMEOUT, until } from "../../harness/processes.mjs";
import { nextWarning } from "../../harness/warnings.mjs";
import { client, closeAll, dropConnection, news, reconnect } from "../harness/cluster.mjs";
import { delayMessages, startServer, stopAll, synchronize } from "../harness/servers.mjs";

/** Well over the tolerance of 500 ms. */
const LATE_MS = 800;

after(async () => {
  closeAll();
  await stopAll();
});

/** Starts a server whose messages will be delayed, and one with a client. */
async function start(options) {
  const slow = await startServer("slow", [], { closeDelay: 0, ...options });
  const home = await startServer("home", [slow], { closeDelay: 0, ...options });
  await synchronize(slow, home);
  return { slow, home, socket: await client(home) };
}

/** Executes `early` on the slow server, but delivers it only after `newer`. */
async function overtake(slow, home, early, newer) {
  const deliver = delayMessages(slow, home);
  early(slow.io);
  await setTimeout(LATE_MS);
  await newer();
  await deliver();
  await slow.io.fetchSockets();
}

/** Resolves with those of these rooms whose packets a client receives. */
async function roomsOf(socket, ...rooms) {
  socket.received.length = 0;
  for (const room of [...rooms, socket.id]) socket.server.io.to(room).emit("news", room);
  await until(() => news(socket).includes(socket.id));
  return news(socket).slice(0, -1);
}

describe("a late operation", { concurrency: true }, () => {
  test("does not undo a newer one of another server, or of the socket's own", TIMEOUT, async () => {
    const { slow, home, socket } = await start();
    const third = await startServer("third", [slow]);
    await synchronize(slow, home, third);
    const early = (io) => {
      io.in(socket.id).socketsJoin(["left there", "left here", "emptied", "untouched", 7]);
      io.socketsLeave("joined");
    };
    await overtake(slow, home, early, async () => {
      third.io.in(socket.id).socketsLeave(["left there", "7"]);
      third.io.in("emptied").socketsLeave("emptied");
      third.io.socketsJoin("joined");
      home.io.socketsLeave("left here");
      await third.io.fetchSockets();
    });
    assert.deepEqual(await roomsOf(socket, "left there", "left here", "emptied", "untouched", 7, "joined"), [
      "untouched",
      "joined",
    ]);
  });

  test("undoes the socket's own join, and a local one", TIMEOUT, async () => {
    const { slow, home, socket } = await start();
    await overtake(
      slow,
      home,
      (io) => io.socketsLeave(["red", "blue"]),
      () => (home.io.of("/").sockets.get(socket.id).join("red"), home.io.local.socketsJoin("blue")),
    );
    assert.deepEqual(await roomsOf(socket, "red", "blue"), []);
  });

  for (const [name, options] of Object.entries({
    "its connection handler": { connection: (socket) => socket.join("user") },
    "a middleware": { middleware: (socket, next) => (socket.join("user"), next()) },
  })) {
    test(`spares a socket that has connected since, and joined in ${name}`, TIMEOUT, async () => {
      const { slow, home } = await start({ connection: options.connection });
      if (options.middleware) home.io.use(options.middleware);
      const older = await client(home);
      let newer;
      await overtake(
        slow,
        home,
        (io) => io.in("user").disconnectSockets(),
        async () => (newer = await client(home)),
      );
      await until(() => older.connected, false);
      assert.deepEqual(await roomsOf(newer, "user"), ["user"]);
    });
  }

  test("disconnects a session that has been recovered since", TIMEOUT, async () => {
    const { slow, home, socket } = await start({ connectionStateRecovery: {} });
    await roomsOf(socket);
    await overtake(
      slow,
      home,
      (io) => io.disconnectSockets(),
      () => dropConnection(socket).then(() => reconnect(socket, home)),
    );
    assert.equal(socket.recovered, true);
    await until(() => socket.connected, false);
  });

  test("is ignored if it is malformed or has no stamp", TIMEOUT, async () => {
    const { slow, home, socket } = await start();
    const publish = (message) =>
      slow.node.presence.publish(
        inboxTopic("/", "home"),
        encodeEnvelope(["stranger", 0, { uid: "stranger", nsp: "/", ...message }, 0]),
      );
    const join = (data) => ({ type: "held", data: { type: MessageType.SOCKETS_JOIN, data } });
    const opts = { rooms: [], except: [], flags: {} };
    home.io.socketsLeave(["red", "blue"]);
    const stamp = home.node.clusterTime();
    for (const data of [
      undefined,
      { opts, stamp },
      { opts, rooms: ["blue"] },
      { opts, rooms: ["blue"], stamp: "now" },
    ]) {
      const warned = nextWarning(/malformed/);
      await publish(join(data));
      await warned;
    }
    await publish(join({ opts, rooms: ["red"], stamp }));
    await until(() => roomsOf(socket, "red", "blue"), ["red"]);
  });
});

test("operations in quick succession apply in their order, to any room", TIMEOUT, async () => {
  const { slow, socket } = await start();
  const rooms = ["red", "", "zero\0byte"];
  for (const method of ["socketsJoin", "socketsLeave", "socketsJoin"]) slow.io[method](rooms);
  await slow.io.fetchSockets();
  assert.deepEqual(await roomsOf(socket, ...rooms), rooms);
});
