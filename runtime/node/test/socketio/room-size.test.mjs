// `roomSize`, which reads the local replica.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { TIMEOUT, until } from "../harness/processes.mjs";
import { client, closeAll } from "./harness/cluster.mjs";
import { startServer, startServerOn, stopAll, waitForPeers } from "./harness/servers.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

const connection = (socket) => socket.join(["lobby", 7]);

test("it counts the sockets of all servers that are up, without a message", TIMEOUT, async (t) => {
  const a = await startServer("a", [], { connection });
  const b = await startServer("b", [a], { connection });
  await waitForPeers(a, b);
  const [ann, bob] = await Promise.all([client(a), client(b), client(b)]);
  await until(() => a.adapter.roomSize("lobby"), 3);
  await until(() => a.adapter.roomSize("7"), 3);
  const sent = ["publish", "publishTransient"].map((name) => t.mock.method(a.node.presence, name));
  const sizes = await Promise.all([7, ann.id, bob.id, "empty", undefined].map((room) => a.adapter.roomSize(room)));
  assert.deepEqual(sizes, [3, 1, 1, 0, 0]);
  const lists = [["lobby", ann.id], new Set([ann.id, bob.id]), []];
  assert.deepEqual(await Promise.all(lists.map((rooms) => a.adapter.roomSize(rooms))), [3, 2, 0]);
  for (const { mock } of sent) assert.equal(mock.callCount(), 0);

  a.io.sockets.sockets.get(ann.id).leave("lobby");
  assert.equal(await a.adapter.roomSize("lobby"), 2);
  b.node.kill();
  await until(() => a.adapter.roomSize(7), 1);
  // A server continues alone after its node has stopped.
  assert.equal(await b.adapter.roomSize(7), 2);
});

test("it counts only its own namespace and application", TIMEOUT, async () => {
  const game = await startServer("a", [], { connection, key: "game" });
  const chat = await startServerOn(game.node, { connection });
  game.io.of("/other").on("connection", connection);
  await Promise.all([client(game), client(game, "/other"), client(chat), client(chat)]);
  assert.deepEqual([await game.adapter.roomSize("lobby"), await chat.adapter.roomSize("lobby")], [1, 2]);
});

test("it refuses a name that other servers cannot have registered", TIMEOUT, async () => {
  const { adapter } = await startServer("a");
  for (const room of ["", "zero\0byte"]) await assert.rejects(adapter.roomSize(room), /use fetchSockets/);
  await assert.rejects(adapter.roomSize("long".repeat(2_000)), /max_key_bytes/);
});
