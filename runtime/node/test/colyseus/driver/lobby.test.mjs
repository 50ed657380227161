// Colyseus' LobbyRoom, when the process of a listed room fails.
import assert from "node:assert/strict";
import { after, test } from "node:test";

import { LobbyRoom, initializeRoomCache, matchMaker, subscribeLobby } from "@colyseus/core";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { startNode, waitUntilAlone } from "../../harness/nodes.mjs";
import { until } from "../../harness/processes.mjs";

// The tests kill their nodes, because leaving would wait for a crashed peer.
const node = await startNode();
const presence = new HeadcountPresence(node);
const driver = new HeadcountDriver(presence);
await matchMaker.setup(presence, driver);
matchMaker.defineRoomType(
  "lobby",
  class extends LobbyRoom {
    autoDispose = false;
  },
);
await matchMaker.accept();
after(async () => {
  await matchMaker.gracefullyShutdown();
  await driver.shutdown();
  node.kill();
});

/** Starts a process's presence and driver with one room, and a lobby here that offers it. */
async function lobbyWith(t, roomId) {
  const peer = new HeadcountPresence(startNode({}, [node]));
  const peerDriver = new HeadcountDriver(peer);
  t.after(async () => {
    await peerDriver.shutdown();
    (await peer.node).kill();
    await waitUntilAlone(node);
  });
  await peer.hset("roomcount", roomId, "1,0");
  await peerDriver.insert(initializeRoomCache({ name: "game", roomId, processId: roomId }));
  await until(() => driver.has(roomId));
  const lobby = matchMaker.getLocalRoomById((await matchMaker.handleCreateRoom("lobby", {})).roomId);
  const isOffered = () => lobby.rooms.some((room) => room.roomId === roomId);
  assert.ok(isOffered());
  return { peer, peerDriver, isOffered };
}

// These two tests come before any crash, which is a gap, after which lobbies follow the listings.
test("a removal does not overtake the update that was published just before it", async (t) => {
  await driver.insert(initializeRoomCache({ name: "duel", roomId: "hidden", processId: matchMaker.processId }));
  t.after(() => driver.remove("hidden"));
  const offers = [];
  t.after(await subscribeLobby((roomId, room) => roomId === "hidden" && offers.push(Boolean(room))));
  // What a room publishes when a player joins and it then makes itself private.
  for (const message of ["hidden,0", "hidden,1"]) void presence.publish("$lobby", message);
  // Block the event loop, so that both messages arrive in one batch.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
  await until(() => offers.length === 2);
  assert.deepEqual(offers, [true, false]);
});

test("a running process's removal of a room is left for that process to publish", async (t) => {
  const { peerDriver, isOffered } = await lobbyWith(t, "running");
  await peerDriver.remove("running");
  await until(async () => (await driver.query({ name: "game", processId: "running" })).length === 0);
  assert.ok(isOffered());
});

test("a lobby stops offering the rooms of a crashed process", async (t) => {
  const { peer, isOffered } = await lobbyWith(t, "crashed");
  (await peer.node).kill();
  await until(() => !isOffered());
});

test("a lobby offers a room again when its stalled process lists it again", async (t) => {
  const { isOffered } = await lobbyWith(t, "stalled");
  const offers = [];
  t.after(await subscribeLobby((roomId, room) => roomId === "stalled" && offers.push(Boolean(room))));
  // What Colyseus does after a failed health check.
  await matchMaker.stats.excludeProcess("stalled");
  await driver.cleanup("stalled");
  await until(() => offers.length === 2);
  assert.deepEqual(offers, [false, true]);
  assert.ok(isOffered());
});

test("after a gap, a lobby catches up with the changes whose messages were lost", async (t) => {
  // The crashes of the earlier tests were gaps too. A repair that is already scheduled may offer the first rooms again.
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 60_000);
  const { peer, peerDriver, isOffered } = await lobbyWith(t, "removed");
  const offers = [];
  t.after(await subscribeLobby((roomId, room) => offers.push([roomId, room?.name])));
  const list = (name, roomId) => peerDriver.insert(initializeRoomCache({ name, roomId, processId: "removed" }));
  await list("game", "announced");
  await until(async () => (await peer.channels("$lobby")).length);
  await peer.publish("$lobby", "announced,0");
  await until(() => offers.some(([roomId]) => roomId === "announced"));

  await list("not realtime", "hidden");
  await list("game", "missed");
  await peerDriver.remove("removed");
  await until(async () => !(await driver.has("removed")));
  const crashing = await startNode({}, [node]);
  await until(async () => (await crashing.presence.channels("$lobby")).length);
  crashing.kill();
  await until(() => !isOffered());
  // A change that is replicated only after the gap.
  await list("game", "late");
  await until(
    () => offers.filter(([roomId, name]) => name && !["removed", "announced"].includes(roomId)),
    [
      ["missed", "game"],
      ["late", "game"],
    ],
  );
  assert.ok(!isOffered());
});
