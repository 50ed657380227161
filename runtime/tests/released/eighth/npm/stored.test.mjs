// The file `left.data`, which `write` made under the release 66d5626e (0.1.7). Never write it anew.
//
// Its server shut down gracefully. It holds a durable, matchmade room with ann and a free seat. Only the key
// `wants_backfill` says that the room wants another player.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";

import { Room, Server, matchMaker } from "@colyseus/core";
import { Client } from "@colyseus/sdk";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, matchOf, matchmade } from "headcount/colyseus";

import { NODE_OPTIONS, until } from "./support.mjs";

const FILE = new URL("left.data", import.meta.url);
const CENTURY_SECONDS = 100 * 365 * 24 * 3600;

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
  const server = new Server({ greet: false, gracefullyShutdown: false, transport, presence, driver: new HeadcountDriver(presence) });
  const timeouts = { reconnectionTimeout: 3_600_000, handoverTimeout: 60_000, hookTimeout: 60_000, moveAfterStall: 600_000 };
  server.define("battle", durable(matchmade(Battle, { matchMaker, matchmaking, capacity: 1 }), { matchMaker, ...timeouts }));
  await server.listen(0, "127.0.0.1");
  const pool = matchmaking.pool("duel", 2).minPlayers(1, 0);
  return { node, pool, restored, url: `http://127.0.0.1:${transport.server.address().port}`, stop: () => server.gracefullyShutdown(false) };
}

export async function write(dataDir) {
  const { node, pool, url, stop } = await startServer(dataDir);
  const { id, reservations } = await pool.queue("ann", 1500);
  const ann = await new Client(url).consumeSeatReservation(reservations.ann);
  ann.reconnection.enabled = false;
  await new Promise((resolve) => ann.ping(resolve));
  matchOf(matchMaker.getLocalRoomById(ann.roomId)).setBackfill(true);
  // These expire, and the file must outlast them.
  for (const key of [`wants_backfill:1:battle:${id}`, `match:1:battle:${id}`, "status:1:battle:match:ann"]) {
    assert(await node.presence.expire(`headcount:${key}`, CENTURY_SECONDS), key);
  }
  await stop();
  fs.copyFileSync(path.join(dataDir, "a/data"), FILE);
}

test("a room of the release still wants players, whatever its onCreate sets", async (t) => {
  const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  fs.mkdirSync(path.join(dataDir, "a"));
  fs.copyFileSync(FILE, path.join(dataDir, "a/data"));
  const { pool, restored, stop } = await startServer(dataDir);
  t.after(async () => {
    await stop();
    fs.rmSync(dataDir, { recursive: true, maxRetries: 5 });
  });
  const roomId = await until(() => restored[0]);
  let found;
  pool.queue("bob", 1500).then((match) => (found = match));
  const { players, reservations } = await until(() => found);
  assert.deepEqual([[...players].sort(), reservations.bob.roomId], [["ann", "bob"], roomId]);
});
