// `0.1.7/npm/left.data`: a server that shut down gracefully. It holds a durable, matchmade room with ann and a free
// seat. Only the key `wants_backfill` says that the room wants another player.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Room, Server, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, matchOf, matchmade } from "headcount/colyseus";

import { NODE_OPTIONS, dataDirWith, until } from "./support.mjs";

/** Starts this process's only server. It has room for one match, so a further player can only join that. */
async function startServer(dataDir) {
  const restored = [];
  class Battle extends Room {
    autoDispose = false;
    seatReservationTimeout = 3600;

    onCreate() {
      matchOf(this).setBackfill(false);
    }

    onRestoreRoom() {
      restored.push(this.roomId);
    }
  }
  const presence = new HeadcountPresence({ ...NODE_OPTIONS, name: "a", dataDir });
  const node = await presence.node;
  const matchmaking = node.matchmaking("battle");
  const transport = new WebSocketTransport();
  const server = new Server({
    greet: false,
    gracefullyShutdown: false,
    transport,
    presence,
    driver: new HeadcountDriver(presence),
  });
  const timeouts = {
    reconnectionTimeout: 3_600_000,
    handoverTimeout: 60_000,
    hookTimeout: 60_000,
    moveAfterStall: 600_000,
  };
  server.define(
    "battle",
    durable(matchmade(Battle, { matchMaker, matchmaking, capacity: 1 }), { matchMaker, ...timeouts }),
  );
  await server.listen(0, "127.0.0.1");
  const pool = matchmaking.pool("duel", 2).minPlayers(1, 0);
  return { pool, restored, stop: () => server.gracefullyShutdown(false) };
}

test("a stored room still wants players, whatever its onCreate sets", async (t) => {
  const dataDir = dataDirWith("0.1.7/npm/left.data");
  const { pool, restored, stop } = await startServer(dataDir);
  t.after(stop);
  const roomId = await until(() => restored[0]);
  let found;
  pool.queue("bob", 1500).then((match) => (found = match));
  const { players, reservations } = await until(() => found);
  assert.deepEqual([[...players].sort(), reservations.bob.roomId], [["ann", "bob"], roomId]);
});
