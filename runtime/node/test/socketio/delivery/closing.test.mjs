// What `disconnect` handlers send after Socket.IO has closed the adapter.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { recordsKey } from "../../../dist/socketio/protocol/names.js";
import { NODE_OPTIONS } from "../../harness/nodes.mjs";
import { TIMEOUT, until } from "../../harness/processes.mjs";
import { nextWarning } from "../../harness/warnings.mjs";
import { client, closeAll, news, range } from "../harness/cluster.mjs";
import { startServer, startServerOn, stopAll, synchronize } from "../harness/servers.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

/** Broadcasts once while the socket disconnects, and once after the adapter has closed. */
function announce(socket) {
  socket.on("disconnect", async () => {
    socket.broadcast.emit("news", "at once");
    await setImmediate();
    socket.broadcast.emit("news", "later");
  });
}

const shutdowns = {
  "the application stops the node": async (staying) => {
    const closing = await startServer("closing", [staying], { connection: announce });
    return { ...closing, stop: () => closing.end().then(() => closing.node.leave()) };
  },
  "the adapter stops its own node": async (staying) => {
    const closing = await startServerOn(
      { ...NODE_OPTIONS, name: "closing", seeds: [staying.node.me().address] },
      { connection: announce },
    );
    return { ...closing, stop: closing.end };
  },
};

for (const [name, start] of Object.entries(shutdowns)) {
  test(`broadcasts of disconnect handlers reach other servers when ${name}`, TIMEOUT, async () => {
    const staying = await startServer("staying");
    const closing = await start(staying);
    await synchronize(staying, closing);
    const [watcher] = [await client(staying), await client(closing)];
    await closing.stop();
    await until(() => news(watcher), ["at once", "later"]);
    assert.equal(staying.losses(), 0);
  });
}

for (const [name, options] of Object.entries({
  "by default": {},
  "with recovery": { connectionStateRecovery: {} },
  "with toMembersOnly": { toMembersOnly: true },
})) {
  test(
    `a namespace that was cleaned up still reaches all servers, also those that join later, ${name}`,
    TIMEOUT,
    async (context) => {
      const one = await startServer("one", [], { ...options, cleanupEmptyChildNamespaces: true });
      const two = await startServer("two", [one], options);
      one.io.of(/^\/game-/).on("connection", announce);
      two.io.of("/game-1");
      const [watcher, leaving] = [await client(two, "/game-1"), await client(one, "/game-1")];
      const closed = one.io.of("/game-1");
      await until(() => closed.adapter.serverCount(), 2);
      leaving.close();
      await until(() => news(watcher), ["at once", "later"]);
      assert.equal(one.io._nsps.has("/game-1"), false);
      await two.io.of("/game-1").adapter.close();
      const successor = await client(one, "/game-1");
      let losses = 0;
      one.io.of("/game-1").adapter.on("missed-packets", () => losses++);
      // Its greeting gives the age of the earlier packets, which must predate the successor however late it arrives.
      const minuteLater = performance.now() + 60_000;
      const clock = context.mock.method(performance, "now", () => minuteLater);
      for (const number of range(3)) closed.emit("news", number);
      clock.mock.restore();
      await until(() => news(successor), range(3));
      assert.deepEqual([(await closed.fetchSockets()).map(({ id }) => id), losses], [[successor.id], 0]);
    },
  );
}

test(
  "a closed server reaches the sockets of a node without an adapter, and a request in flight gets its replies",
  TIMEOUT,
  async () => {
    const closing = await startServer("closing");
    const staying = await startServer("staying", [closing]);
    const received = [];
    (await staying.node.rooms("/other")).connect("plain", { packet: (text) => received.push(JSON.parse(text)[1]) });
    const namespace = closing.io.of("/other");
    await until(async () => (await namespace.adapter.allRooms()).has("plain"));
    await synchronize(closing, staying);
    const socket = await client(staying);
    const fetching = closing.io.allSockets();
    await closing.end();
    for (const number of range(3)) namespace.emit("news", number);
    await until(() => received, range(3));
    assert.deepEqual([...(await fetching)], [socket.id]);
  },
);

test("a namespace that closes before it has joined sends its packets", TIMEOUT, async () => {
  const one = await startServer("one");
  const two = await startServer("two", [one]);
  two.io.of("/game");
  const watcher = await client(two, "/game");
  await until(() => one.node.presence.hlen(recordsKey("/game")), 1);
  one.io.of("/game").emit("news", 0);
  await one.end();
  await one.node.leave();
  await until(() => news(watcher), [0]);
});

test("a broadcast after the node has left causes a warning", TIMEOUT, async () => {
  const staying = await startServer("staying");
  const closing = await startServer("closing", [staying]);
  await synchronize(staying, closing);
  await closing.end();
  await closing.node.leave();
  const warned = nextWarning(/no longer reach other servers.*closeDelay/);
  closing.io.emit("news", 0);
  await warned;
  assert.deepEqual(await closing.io.fetchSockets(), []);
});
